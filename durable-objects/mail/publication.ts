// Stores the prekeys that the owner of a mailbox publishes.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { readHead, splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import type { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import type { OwnerStore } from '../../protocol/mail/mailbox/types.ts'

/** Returns true if the mailbox has this publication as its newest. */
export function isRepeated(owner: OwnerStore, publication: Uint8Array): boolean {
  const [newest, head] = [owner.prekeyHead(), splitPublication(publication)?.head]
  return newest !== undefined && head !== undefined && equalBytes(newest, head)
}

/** Returns how many one-time prekeys are left. */
export function storePublication(
  owner: OwnerStore,
  prekeys: PrekeyDispenser,
  publication: Uint8Array,
): number {
  const split = splitPublication(publication)
  if (split === undefined) throw new TypeError('no publication')
  const newest = owner.prekeyHead()
  if (isRepeated(owner, publication)) return owner.oneTimeLeft
  const oneTime = split.oneTime.map(({ bytes }, id) => ({ id, bytes }))
  const left = prekeys.publish({
    head: split.head,
    oneTime,
    replaces: newest !== undefined && !isSamePrekey(newest, split.head),
  })
  if (left === undefined) throw new TypeError('too many one-time prekeys')
  return left
}

/** True if the owner made both publications on one device, at most a week apart. */
function isSamePrekey(one: Uint8Array, other: Uint8Array): boolean {
  const [before, now] = [readHead(one), readHead(other)]
  return before !== undefined && now !== undefined && equalBytes(before.publicKey, now.publicKey)
}
