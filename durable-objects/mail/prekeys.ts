// Stores the owner's prekeys, and hands out one-time prekeys fairly among senders. The record of who has taken prekeys since the last
// publication is persisted, so an attacker cannot reset its allowance by waiting for the object to hibernate.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { readHead, splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import { MAILBOX_FREE_DRAWS, MAILBOX_SOURCE_DRAWS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import type { OwnerStore, PrekeyDraw, PrekeyDrawResult } from '../../protocol/mail/mailbox/types.ts'

/** Returns true if this is already the mailbox's newest publication. */
export function isRepeated(owner: OwnerStore, publication: Uint8Array): boolean {
  const [newest, head] = [owner.prekeyHead(), splitPublication(publication)?.head]
  return newest !== undefined && head !== undefined && equalBytes(newest, head)
}

/** Returns how many one-time prekeys are left. */
function storePublication(owner: OwnerStore, prekeys: PrekeyDispenser, publication: Uint8Array): number {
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

/**
 * Returns true if both publications have the same signed prekey, which means they come from the same device.
 */
function isSamePrekey(one: Uint8Array, other: Uint8Array): boolean {
  const [before, now] = [readHead(one), readHead(other)]
  return before !== undefined && now !== undefined && equalBytes(before.publicKey, now.publicKey)
}

const KEY = 'draws'

export class PrekeyDraws {
  readonly #kv: SyncKvStorage
  readonly #owner: OwnerStore
  readonly #sendToOwner: (frame: Uint8Array) => void
  readonly #dispenser: PrekeyDispenser

  constructor({ kv }: DurableObjectStorage, owner: OwnerStore, sendToOwner: (frame: Uint8Array) => void) {
    this.#kv = kv
    this.#owner = owner
    this.#sendToOwner = sendToOwner
    this.#dispenser = new PrekeyDispenser(owner)
  }

  /** Returns how many one-time prekeys are left. */
  publish(publication: Uint8Array): number {
    const left = storePublication(this.#owner, this.#dispenser, publication)
    this.#kv.delete(KEY)
    return left
  }

  draw({ source, challenge }: PrekeyDraw): PrekeyDrawResult {
    const draws = this.#kv.get<PrekeyDraw[]>(KEY) ?? []
    const own = draws.filter((draw) => source !== undefined && draw.source === source)
    if (own.length >= MAILBOX_SOURCE_DRAWS_MAX) return { head: this.#owner.prekeyHead() }
    const isPaid = challenge !== undefined && draws.every((draw) => draw.challenge !== challenge)
    if (!isPaid && draws.length >= MAILBOX_FREE_DRAWS)
      return { head: this.#owner.prekeyHead(), proofOfWorkNeeded: this.#owner.oneTimeLeft > 0 }
    const drawn = this.#dispenser.draw(Date.now())
    if (drawn?.oneTime !== undefined) this.#kv.put(KEY, [...draws, { source, challenge }])
    if (drawn?.few === true) this.#sendToOwner(encodeMail({ kind: 'prekeysLeft', left: drawn.left }))
    return { head: drawn?.head, oneTime: drawn?.oneTime }
  }
}
