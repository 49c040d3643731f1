// Shares one-time prekeys among senders. The draws since the last publication are stored, because
// an attacker could wait until the object sleeps.

import { encodeMail } from '../../protocol/mail/frames.ts'
import { MAILBOX_FREE_DRAWS, MAILBOX_SOURCE_DRAWS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import type { OwnerStore, PrekeyDraw, PrekeyDrawResult } from '../../protocol/mail/mailbox/types.ts'
import { storePublication } from './publication.ts'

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
    const drawn = this.#dispenser.draw('stranger', Date.now())
    if (drawn?.oneTime !== undefined) this.#kv.put(KEY, [...draws, { source, challenge }])
    if (drawn?.few === true) this.#sendToOwner(encodeMail({ kind: 'prekeysLeft', left: drawn.left }))
    return { head: drawn?.head, oneTime: drawn?.oneTime }
  }
}
