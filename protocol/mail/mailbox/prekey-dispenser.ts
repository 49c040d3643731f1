// Gives out the prekeys of an owner, each one-time prekey once. A rate limit for strangers gives the owner time to publish new ones. The
// signature of a publication is checked before (prekey-publication.ts).

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import {
  MAILBOX_DRAWS_BURST,
  MAILBOX_DRAWS_PER_SECOND,
  MAILBOX_PREKEYS_LOW,
  MAILBOX_PREKEYS_MAX,
} from './limits.ts'
import type { OneTimePrekey, OwnerStore, SenderKind } from './types.ts'

/** One-time prekeys in one publication. The mailbox keeps those of two. */
const ONE_TIME_MAX = MAILBOX_PREKEYS_MAX / 2
const STRANGERS_DRAWS: Rate = { perSecond: MAILBOX_DRAWS_PER_SECOND, burst: MAILBOX_DRAWS_BURST }

export interface Publication {
  readonly head: Uint8Array
  readonly oneTime: readonly OneTimePrekey[]
  /**
   * True if the signed prekey is a different one. It may be from another device, which cannot use the existing one-time prekeys. So they
   * are deleted.
   */
  readonly replaces?: boolean
}

export interface Drawn {
  readonly head: Uint8Array
  /** The key and its path. Undefined if all are used up, or if strangers have drawn too many. */
  readonly oneTime: Uint8Array | undefined
  readonly left: number
  /** True if this draw left few one-time prekeys. The host then notifies the owner. */
  readonly few: boolean
}

export class PrekeyDispenser {
  readonly #store: OwnerStore
  /** The rate limit for strangers. It is only in memory, so it starts again with a full burst after the object slept. */
  #strangersPaidUntilMs = FULL

  constructor(store: OwnerStore) {
    this.#store = store
  }

  /**
   * Publishes the owner's prekeys, and opens the mailbox if necessary. Returns how many one-time prekeys are left in total. Returns
   * undefined if there are too many for one publication, or if two have the same id. Throws if the store fails.
   */
  publish({ head, oneTime, replaces = false }: Publication): number | undefined {
    if (oneTime.length > ONE_TIME_MAX) return undefined
    if (new Set(oneTime.map(({ id }) => id)).size < oneTime.length) return undefined
    if (!this.#store.opened) this.#store.open()
    // The store keeps the one-time prekeys of the previous publication. An empty publication in between deletes them.
    if (replaces) this.#store.publish(head, [])
    this.#store.publish(head, oneTime)
    return this.#store.oneTimeLeft
  }

  /** Returns undefined if the owner has not published prekeys. Throws if the store fails. Then no prekey is used up. */
  draw(kind: SenderKind, nowMs: number): Drawn | undefined {
    const head = this.#store.prekeyHead()
    if (head === undefined) return undefined
    const paid = take(this.#strangersPaidUntilMs, STRANGERS_DRAWS, 1, nowMs)
    const drawn = paid.ok || kind === 'contact' ? this.#store.drawOneTime() : undefined
    const left = this.#store.oneTimeLeft
    if (drawn === undefined) return { head, oneTime: undefined, left, few: false }
    if (paid.ok && kind === 'stranger') this.#strangersPaidUntilMs = paid.paidUntilMs
    return { ...drawn, left, few: left <= MAILBOX_PREKEYS_LOW }
  }
}
