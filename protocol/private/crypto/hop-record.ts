// A hop's signed key for one period. The edge lists records, but cannot replace the key in one.
//
//   X-Wing key 1216 ‖ period 4 ‖ identity key 1952 ‖ signature 3309 of key and period

import { concat, Reader, utf8, Writer } from '../../core/base/bytes.ts'
import { SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { type PeerId, parsePeerId } from '../../core/identity/peer-id.ts'

export interface HopKey {
  readonly key: Uint8Array
  /** The key's validity period: the tick divided by the number of ticks per key. */
  readonly period: number
}

const CONTEXT = utf8('waypost/1 private hop')
const SIGNED_BYTES = SIZES.kemPublicKey + 4
export const HOP_RECORD_BYTES = SIGNED_BYTES + SIZES.signaturePublicKey + SIZES.signature

export async function signHopRecord(identity: SigningKey, { key, period }: HopKey): Promise<Uint8Array> {
  const signed = new Writer(SIGNED_BYTES).bytes(key).u32(period).done()
  return concat([signed, identity.publicKey, await identity.sign(CONTEXT, signed)])
}

/** Returns undefined unless the hop has signed the record and the record holds a valid encryption key. */
export async function readHopRecord(
  suite: Suite,
  hop: PeerId,
  record: Uint8Array,
): Promise<HopKey | undefined> {
  if (record.length !== HOP_RECORD_BYTES) return undefined
  const from = new Reader(record)
  const hopKey = { key: from.bytes(SIZES.kemPublicKey), period: from.u32() }
  const identity = from.bytes(SIZES.signaturePublicKey)
  const isValid =
    (await isKeyOf(suite.hash, parsePeerId(hop), identity)) &&
    (await suite.signatures.verify(identity, CONTEXT, record.subarray(0, SIGNED_BYTES), from.rest())) &&
    // An invalid key would make a user skip every tick whose route includes this hop, which would reveal its
    // routes.
    (await suite.kem.encapsulate(hopKey.key)) !== undefined
  return isValid ? hopKey : undefined
}
