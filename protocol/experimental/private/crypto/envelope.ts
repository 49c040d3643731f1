// The envelope that carries a message from sender to recipient over a private route, which hides
// who writes to whom. It is signed, and then encrypted with HPKE to the *prekey*, the public
// encryption key in the recipient's address. Every envelope is 16,384 bytes long, and can be opened
// without a session. A *loop* is an envelope that a user sends to itself to test its route.
//
//   plaintext     sender's public key 1985 ‖ signature 3309 ‖ body ‖ padding of zeros
//   body          kind 1 ‖ id 16 ‖ time 8 ‖ sender's address 1348 ‖ length 2 ‖ data
//   signed bytes  recipient's id 32 ‖ body
//
// A loop needs no signature, because only its sender knows its id. Its key and signature are zeros.

import { concat, utf8 } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { open, seal } from '../../../core/crypto/hpke.ts'
import { type KemKeyPair, SIZES, type SigningKey, type Suite } from '../../../core/crypto/suite.ts'
import { isKeyOf } from '../../../core/identity/keys.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { parsePeerId } from '../../../core/identity/peer-id-codec.ts'
import { ADDRESS, type PrivateAddress } from '../address.ts'
import { PRIVATE_ENVELOPE_BYTES, SEAL_BYTES } from '../frames.ts'
import { PRIVATE_MESSAGE_BYTES_MAX } from '../limits.ts'

export const BODY_ID_BYTES = 16

export const BODY = t.record({
  kind: t.oneOf('loop', 'message', 'receipt'),
  /** A receipt carries the id of the message that it confirms. */
  id: t.bytes(BODY_ID_BYTES),
  /** Users send at fixed intervals. This is the start of the one in which the envelope was sent. */
  sentAtMs: t.u64,
  from: ADDRESS,
  data: t.sized(t.rest, t.atMost(t.u16, PRIVATE_MESSAGE_BYTES_MAX)),
})
export type EnvelopeBody = t.Infer<typeof BODY>

const CONTEXT = utf8('waypost/1 private envelope')
const INFO = { info: CONTEXT }
const BODY_OFFSET = SIZES.signaturePublicKey + SIZES.signature

/** Signs and encrypts an envelope. Resolves to undefined if the recipient's prekey is invalid. */
export async function sealPrivateEnvelope(
  suite: Suite,
  identity: SigningKey,
  to: Pick<PrivateAddress, 'id' | 'prekey'>,
  body: EnvelopeBody,
): Promise<Uint8Array | undefined> {
  const encodedBody = t.encode(BODY, body)
  const plaintext = new Uint8Array(PRIVATE_ENVELOPE_BYTES - SEAL_BYTES)
  plaintext.set(encodedBody, BODY_OFFSET)

  if (body.kind !== 'loop') {
    const signedBytes = concat([parsePeerId(to.id), encodedBody])
    const signature = await identity.sign(CONTEXT, signedBytes)
    plaintext.set(concat([identity.publicKey, signature]))
  }

  return seal(suite, to.prekey, plaintext, INFO)
}

/**
 * Resolves to the envelope's body, or to undefined if none of the prekeys decrypts it. Except for a
 * loop, the body must also be signed by its sender and addressed to `self`.
 */
export async function openPrivateEnvelope(
  suite: Suite,
  self: PeerId,
  prekeys: readonly KemKeyPair[],
  envelope: Uint8Array,
): Promise<EnvelopeBody | undefined> {
  if (envelope.length !== PRIVATE_ENVELOPE_BYTES) {
    return undefined
  }

  for (const prekey of prekeys) {
    const plaintext = await open(suite, prekey, envelope, INFO)
    if (plaintext !== undefined) {
      return readVerifiedBody(suite, self, plaintext)
    }
  }

  return undefined
}

async function readVerifiedBody(
  suite: Suite,
  self: PeerId,
  plaintext: Uint8Array,
): Promise<EnvelopeBody | undefined> {
  // `extensible` ignores the padding that follows the body.
  const body = t.tryDecode(t.extensible(BODY), plaintext.subarray(BODY_OFFSET))
  if (body === undefined || body.kind === 'loop') {
    return body
  }

  // A body has only one encoding, so encoding it again yields the signed bytes without the padding.
  const signedBytes = concat([parsePeerId(self), t.encode(BODY, body)])
  const senderKey = plaintext.subarray(0, SIZES.signaturePublicKey)
  const signature = plaintext.subarray(senderKey.length, BODY_OFFSET)

  const isSignedBySender =
    (await isKeyOf(suite.hash, parsePeerId(body.from.id), senderKey)) &&
    (await suite.signatures.verify(senderKey, CONTEXT, signedBytes, signature))

  return isSignedBySender ? body : undefined
}
