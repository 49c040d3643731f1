// Signs and verifies hop records. A *hop* is a peer that forwards private messages, and its record
// holds its encryption key for one period. The hop signs the record, so the edge can publish it but
// cannot replace the key.
//
//   X-Wing key 1216 ‖ period 4 ‖ identity key 1985 ‖ signature 3309 of key and period

import { concat, utf8 } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { SIZES, type SigningKey, type Suite } from '../../../core/crypto/suite.ts'
import { isKeyOf } from '../../../core/identity/keys.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { parsePeerId } from '../../../core/identity/peer-id-codec.ts'

const HOP_KEY = t.record({
  key: t.bytes(SIZES.kemPublicKey),
  /** The number of the period in which the key is valid. All periods have the same length. */
  period: t.u32,
})
export type HopKey = t.Infer<typeof HOP_KEY>
export const RECORD = t.record({
  hopKey: HOP_KEY,
  identity: t.bytes(SIZES.signaturePublicKey),
  signature: t.rest,
})

const CONTEXT = utf8('waypost/1 private hop')
const SIGNED_BYTES = SIZES.kemPublicKey + 4
export const HOP_RECORD_BYTES = SIGNED_BYTES + SIZES.signaturePublicKey + SIZES.signature

export async function signHopRecord(identity: SigningKey, hopKey: HopKey): Promise<Uint8Array> {
  const signedBytes = t.encode(HOP_KEY, hopKey)
  return concat([signedBytes, identity.publicKey, await identity.sign(CONTEXT, signedBytes)])
}

/**
 * Resolves to the key in a record, or to undefined if the hop did not sign the record or the key is
 * invalid.
 */
export async function readHopRecord(
  suite: Suite,
  hop: PeerId,
  record: Uint8Array,
): Promise<HopKey | undefined> {
  if (record.length !== HOP_RECORD_BYTES) {
    return undefined
  }

  const { hopKey, identity, signature } = t.decode(RECORD, record)
  const signedBytes = record.subarray(0, SIGNED_BYTES)

  const isSigned =
    (await isKeyOf(suite.hash, parsePeerId(hop), identity)) &&
    (await suite.signatures.verify(identity, CONTEXT, signedBytes, signature))
  if (!isSigned) {
    return undefined
  }

  // A hostile hop could sign a key to which nothing can be encrypted. Users send packets at a
  // constant rate, but would then skip one whenever their route included this hop. Those gaps would
  // reveal their routes, so we test the key.
  const encapsulation = await suite.kem.encapsulate(hopKey.key)
  return encapsulation === undefined ? undefined : hopKey
}
