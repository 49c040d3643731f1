// Reduces a sender's network address to a *source*, the small number by which a mailbox tells
// strangers apart when it applies its limits per address.

import { Reader, utf8 } from '../../core/base/bytes.ts'
import type { Hash } from '../../core/crypto/suite.ts'

/**
 * Returns a number from 1 to 65,535, which differs from mailbox to mailbox. `addressHash` is a
 * keyed hash of the address, and is undefined if the edge applies no limits per address.
 */
export async function senderSource(
  hash: Hash,
  mailbox: Uint8Array,
  addressHash: string | undefined,
): Promise<number | undefined> {
  if (addressHash === undefined) {
    return undefined
  }

  const digest = await hash.sha256(mailbox, utf8(addressHash))
  return Math.max(1, new Reader(digest).u16())
}
