// A hop's signed key for one period. The edge lists records, but cannot replace the key in one.
//
//   X-Wing key 1216 ‖ period 4 ‖ identity key 1952 ‖ signature 3309 of key and period

import { concat, utf8 } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { type PeerId, parsePeerId } from '../../core/identity/peer-id.ts'

const HOP_KEY = t.record({
  key: t.bytes(SIZES.kemPublicKey),
  /** The period in which the key is valid, which is the tick divided by the number of ticks per key. */
  period: t.u32,
})
export type HopKey = t.Infer<typeof HOP_KEY>
const RECORD = t.record({ hopKey: HOP_KEY, identity: t.bytes(SIZES.signaturePublicKey), signature: t.rest })

const CONTEXT = utf8('waypost/1 private hop')
const SIGNED_BYTES = SIZES.kemPublicKey + 4
export const HOP_RECORD_BYTES = SIGNED_BYTES + SIZES.signaturePublicKey + SIZES.signature

export async function signHopRecord(identity: SigningKey, hopKey: HopKey): Promise<Uint8Array> {
  const signed = t.encode(HOP_KEY, hopKey)
  return concat([signed, identity.publicKey, await identity.sign(CONTEXT, signed)])
}

/** Returns undefined unless the hop has signed the record and the record holds a valid encryption key. */
export async function readHopRecord(
  suite: Suite,
  hop: PeerId,
  record: Uint8Array,
): Promise<HopKey | undefined> {
  if (record.length !== HOP_RECORD_BYTES) return undefined
  const { hopKey, identity, signature } = t.decode(RECORD, record)
  const isValid =
    (await isKeyOf(suite.hash, parsePeerId(hop), identity)) &&
    (await suite.signatures.verify(identity, CONTEXT, record.subarray(0, SIGNED_BYTES), signature)) &&
    // An invalid key would make a user skip every tick whose route includes this hop, which would reveal its
    // routes.
    (await suite.kem.encapsulate(hopKey.key)) !== undefined
  return isValid ? hopKey : undefined
}
