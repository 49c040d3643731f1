// The envelope from sender to recipient: signed, then encrypted with HPKE to the prekey of an address. It is 16,384 bytes long
// and needs no session.
//
//   identity key 1952 ‖ signature 3309 ‖ body ‖ zeros          a loop has zeros as key and signature
//   body     kind 1 ‖ id 16 ‖ time 8 ‖ sender's address 1348 ‖ length 2 ‖ data
//   signed   recipient 32 ‖ body

import { concat, Reader, utf8, Writer } from '../../core/base/bytes.ts'
import { type KemKeyPair, SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { type PeerId, parsePeerId } from '../../core/identity/peer-id.ts'
import { open, seal } from '../../mail/crypto/hpke.ts'
import { encodeAddress, PRIVATE_ADDRESS_BYTES, type PrivateAddress, tryDecodeAddress } from '../address.ts'
import { PRIVATE_ENVELOPE_BYTES, SEAL_BYTES } from '../frames.ts'
import { PRIVATE_MESSAGE_BYTES_MAX } from '../limits.ts'

const KINDS = ['loop', 'message', 'receipt'] as const
export const BODY_ID_BYTES = 16

export interface EnvelopeBody {
  /**
   * A receipt carries the id of the message that it confirms. A loop is unsigned, because its id is a secret
   * known only to its sender.
   */
  readonly kind: (typeof KINDS)[number]
  readonly id: Uint8Array
  /** The start of the tick in which the envelope was sent. */
  readonly sentAtMs: number
  readonly from: PrivateAddress
  readonly data: Uint8Array
}

const CONTEXT = utf8('waypost/1 private envelope')
const INFO = { info: CONTEXT }
const BODY_AT = SIZES.signaturePublicKey + SIZES.signature

/** Returns undefined if the prekey is invalid. */
export async function sealPrivateEnvelope(
  suite: Suite,
  identity: SigningKey,
  to: Pick<PrivateAddress, 'id' | 'prekey'>,
  { kind, id, sentAtMs, from, data }: EnvelopeBody,
): Promise<Uint8Array | undefined> {
  const head = new Writer().u8(KINDS.indexOf(kind)).bytes(id).u64(sentAtMs)
  const body = head.bytes(encodeAddress(from)).u16(data.length).bytes(data).done()
  const plain = new Uint8Array(PRIVATE_ENVELOPE_BYTES - SEAL_BYTES)
  plain.set(body, BODY_AT)
  if (kind !== 'loop')
    plain.set(concat([identity.publicKey, await identity.sign(CONTEXT, concat([parsePeerId(to.id), body]))]))
  return seal(suite, to.prekey, plain, INFO)
}

/**
 * Returns undefined unless one of the prekeys decrypts the envelope and its sender has signed it for `self`.
 */
export async function openPrivateEnvelope(
  suite: Suite,
  self: PeerId,
  prekeys: readonly KemKeyPair[],
  envelope: Uint8Array,
): Promise<EnvelopeBody | undefined> {
  if (envelope.length !== PRIVATE_ENVELOPE_BYTES) return undefined
  for (const prekey of prekeys) {
    const plain = await open(suite, prekey, envelope, INFO)
    if (plain !== undefined) return readBody(suite, self, plain)
  }
  return undefined
}

async function readBody(suite: Suite, self: PeerId, plain: Uint8Array): Promise<EnvelopeBody | undefined> {
  const reader = new Reader(plain)
  const [identity, signature] = [reader.bytes(SIZES.signaturePublicKey), reader.bytes(SIZES.signature)]
  const [kind, id, sentAtMs] = [KINDS[reader.u8()], reader.bytes(BODY_ID_BYTES).slice(), reader.u64()]
  const from = tryDecodeAddress(reader.bytes(PRIVATE_ADDRESS_BYTES))
  const length = reader.u16()
  if (kind === undefined || from === undefined || length > PRIVATE_MESSAGE_BYTES_MAX) return undefined
  const body = { kind, id, sentAtMs, from, data: reader.bytes(length).slice() }
  if (kind === 'loop') return body
  const signed = concat([parsePeerId(self), plain.subarray(BODY_AT, plain.length - reader.remaining)])
  const isSigned =
    (await isKeyOf(suite.hash, parsePeerId(from.id), identity)) &&
    (await suite.signatures.verify(identity, CONTEXT, signed, signature))
  return isSigned ? body : undefined
}
