// An address contains everything a sender needs, so the sender never asks the edge about the recipient.
//
//   id 32 ‖ mailbox 32 ‖ access key 32 ‖ delivery hop 32 ‖ prekey 1216 ‖ end 4

import * as t from '../core/base/codec.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { type PeerId, peerIdCodec } from '../core/identity/peer-id.ts'

export const PRIVATE_ADDRESS_BYTES = 4 * SIZES.hash + SIZES.kemPublicKey + 4

export interface PrivateAddress {
  readonly id: PeerId
  /** Identifies the recipient at its delivery hop and at the edge. It cannot be derived from the peer id. */
  readonly mailbox: PeerId
  readonly accessKey: Uint8Array
  readonly delivery: PeerId
  readonly prekey: Uint8Array
  /**
   * The expiry time in seconds since 1970. Of two addresses for the same mailbox, the newer one expires
   * later.
   */
  readonly endSeconds: number
}

const ADDRESS: t.Codec<PrivateAddress> = t.record({
  id: peerIdCodec,
  mailbox: peerIdCodec,
  accessKey: t.bytes(SIZES.hash),
  delivery: peerIdCodec,
  prekey: t.bytes(SIZES.kemPublicKey),
  endSeconds: t.u32,
})

export function encodeAddress(address: PrivateAddress): Uint8Array {
  return t.encode(ADDRESS, address, PRIVATE_ADDRESS_BYTES)
}

export function tryDecodeAddress(bytes: Uint8Array): PrivateAddress | undefined {
  return t.tryDecode(ADDRESS, bytes.slice())
}
