// A private address contains everything that a sender needs, so the sender never has to look up the
// recipient at the edge. Numbers are sizes in bytes.
//
//   id 32 ‖ mailbox 32 ‖ access key 32 ‖ delivery hop 32 ‖ prekey 1216 ‖ expiry 4

import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'

export const ADDRESS = t.record({
  id: peerIdCodec,
  /**
   * Identifies the recipient at its delivery hop and at the edge. It cannot be derived from the
   * peer id.
   */
  mailbox: peerIdCodec,
  accessKey: t.bytes(SIZES.hash),
  deliveryHop: peerIdCodec,
  prekey: t.bytes(SIZES.kemPublicKey),
  /**
   * The expiry time in seconds since 1970. If two addresses name the same mailbox, the one that
   * expires later is newer.
   */
  expiresAtSeconds: t.u32,
})
export type PrivateAddress = t.Infer<typeof ADDRESS>

export function encodeAddress(address: PrivateAddress): Uint8Array {
  return t.encode(ADDRESS, address)
}

export function tryDecodeAddress(bytes: Uint8Array): PrivateAddress | undefined {
  return t.tryDecode(ADDRESS, bytes.slice())
}
