// An address has all that a sender needs, so sending asks the edge nothing about the recipient.
//
//   id 32 ‖ mailbox 32 ‖ access key 32 ‖ delivery hop 32 ‖ prekey 1216 ‖ end 4

import { Writer } from '../core/base/bytes.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { type PeerId, parsePeerId } from '../core/identity/peer-id.ts'
import { parsed } from '../mail/crypto/layout.ts'
import { readId } from './frames.ts'

export const PRIVATE_ADDRESS_BYTES = 4 * SIZES.hash + SIZES.kemPublicKey + 4

export interface PrivateAddress {
  readonly id: PeerId
  /** Names the recipient at its delivery hop and at the edge. It cannot be guessed from the id. */
  readonly mailbox: PeerId
  readonly accessKey: Uint8Array
  readonly delivery: PeerId
  readonly prekey: Uint8Array
  /** Seconds since 1970. Of two addresses of one mailbox, the newer one ends later. */
  readonly endSeconds: number
}

export function encodeAddress(address: PrivateAddress): Uint8Array {
  const { id, mailbox, accessKey, delivery, prekey, endSeconds } = address
  const to = new Writer(PRIVATE_ADDRESS_BYTES).bytes(parsePeerId(id)).bytes(parsePeerId(mailbox))
  return to.bytes(accessKey).bytes(parsePeerId(delivery)).bytes(prekey).u32(endSeconds).done()
}

export function tryDecodeAddress(bytes: Uint8Array): PrivateAddress | undefined {
  return parsed(bytes.slice(), (from) => ({
    id: readId(from),
    mailbox: readId(from),
    accessKey: from.bytes(SIZES.hash),
    delivery: readId(from),
    prekey: from.bytes(SIZES.kemPublicKey),
    endSeconds: from.u32(),
  }))
}
