// Hands out an owner's prekeys, using each one-time prekey only once. Claiming one is called a draw. Draws are rate limited to
// give the owner time to publish new ones. Publications must already have been verified (prekey-publication.ts).

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import { MAILBOX_PREKEYS_LOW } from './limits.ts'
import type { OneTimePrekey, OwnerStore } from './types.ts'

/** Maximum number of one-time prekeys in a mailbox, which holds two publications. */
const MAILBOX_PREKEYS_MAX = 128
/** The rate at which senders can draw one-time prekeys. Beyond it, they only get the signed prekey. */
const MAILBOX_DRAWS_PER_SECOND = 1 / 10
const MAILBOX_DRAWS_BURST = 32

/** Maximum number of one-time prekeys in one publication. */
const ONE_TIME_MAX = MAILBOX_PREKEYS_MAX / 2
const DRAW_RATE: Rate = { perSecond: MAILBOX_DRAWS_PER_SECOND, burst: MAILBOX_DRAWS_BURST }

export interface Publication {
  readonly head: Uint8Array
  readonly oneTime: readonly OneTimePrekey[]
  /**
   * True if the signed prekey has changed. The existing one-time prekeys are then deleted, because the
   * publication may come from another device, which does not have their secret keys.
   */
  readonly replaces?: boolean
}

export interface Drawn {
  readonly head: Uint8Array
  /** The key and its Merkle path. Undefined if none are left or the rate limit has been reached. */
  readonly oneTime: Uint8Array | undefined
  readonly left: number
  /** True if few one-time prekeys are left after this draw, so the host should notify the owner. */
  readonly few: boolean
}

export class PrekeyDispenser {
  readonly #store: OwnerStore
  /** The token bucket for draws. It is not persisted, so it is full again after hibernation. */
  #paidUntilMs = FULL

  constructor(store: OwnerStore) {
    this.#store = store
  }

  /**
   * Publishes the owner's prekeys, opening the mailbox if necessary. Returns the total number of one-time
   * prekeys left, or undefined if the publication has too many or has duplicate ids. Throws if the store
   * fails.
   */
  publish({ head, oneTime, replaces = false }: Publication): number | undefined {
    if (oneTime.length > ONE_TIME_MAX) return undefined
    if (new Set(oneTime.map(({ id }) => id)).size < oneTime.length) return undefined
    if (!this.#store.opened) this.#store.open()
    // The store retains the previous publication's one-time prekeys, so an empty publication is inserted to evict them.
    if (replaces) this.#store.publish(head, [])
    this.#store.publish(head, oneTime)
    return this.#store.oneTimeLeft
  }

  /**
   * Returns undefined if the owner has not published prekeys. Throws if the store fails, without using up a
   * prekey.
   */
  draw(nowMs: number): Drawn | undefined {
    const head = this.#store.prekeyHead()
    if (head === undefined) return undefined
    const paid = take(this.#paidUntilMs, DRAW_RATE, 1, nowMs)
    const drawn = paid.ok ? this.#store.drawOneTime() : undefined
    const left = this.#store.oneTimeLeft
    if (!paid.ok || drawn === undefined) return { head, oneTime: undefined, left, few: false }
    this.#paidUntilMs = paid.paidUntilMs
    return { ...drawn, left, few: left <= MAILBOX_PREKEYS_LOW }
  }
}
