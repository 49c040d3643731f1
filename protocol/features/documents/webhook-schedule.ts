// Decides when a document's Durable Object calls the application's webhook.
//
// 1. Every change is followed by a call that begins after it, and that the receiver accepts.
// 2. Calls begin at least `WEBHOOK_INTERVAL_MS` apart, unless the object crashes during one, and
//    never overlap. The first change after a pause is reported at once.
// 3. Failed calls are repeated for ever, with growing pauses. A new change resets the pause, so
//    that a document in use does not wait an hour for a receiver that has recovered.
//
// A change stays in the saved state until its call has succeeded, and `wakeAtMs` is the time of the
// retry even while that call is in flight. A crash therefore counts as a failed call. Further
// changes save nothing unless they alter what the receiver will be told.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { HOUR_MS, NEVER, SECOND_MS } from '../../core/base/units.ts'
import type { DocumentChange } from './crypto/webhook.ts'

/** Minimum time between two calls for one document. It is also the pause after a first failure. */
const WEBHOOK_INTERVAL_MS = 10 * SECOND_MS
/** Each attempt writes two rows, so a receiver that stays down costs 48 a day for each document. */
const RETRY_MS_MAX = HOUR_MS
/** Keeps a call within the 4 KiB that its receiver accepts. Further feeds set `hasMoreFeeds`. */
const NAMED_FEEDS_MAX = 32

export type Change = Omit<DocumentChange, 'room' | 'network'>

export interface WebhookState {
  /** Sums up the changes that the receiver has not confirmed. */
  readonly unconfirmed: Change | undefined
  /** When the last call began. */
  readonly calledAtMs: number
  /** The number of calls since the last change or success. */
  readonly attempts: number
}

export type WebhookInput =
  | { readonly kind: 'changed'; readonly change: Change }
  | { readonly kind: 'wake' | 'delivered' | 'failed' }

export type WebhookEffect =
  | { readonly kind: 'save'; readonly state: WebhookState }
  /** The host answers with `delivered` or `failed`. */
  | { readonly kind: 'call'; readonly change: Change }

const NEVER_CALLED: WebhookState = { unconfirmed: undefined, calledAtMs: 0, attempts: 0 }

export class WebhookSchedule implements Machine<WebhookInput, WebhookEffect> {
  #state: WebhookState
  /** Set while a call is in flight. `later` sums up the changes since it began. */
  #call: { later?: Change } | undefined

  constructor(saved = NEVER_CALLED) {
    this.#state = saved
  }

  get wakeAtMs(): number | undefined {
    const { unconfirmed, calledAtMs, attempts } = this.#state
    const retry = Math.max(0, attempts - 1)

    return unconfirmed && calledAtMs + backoffMs(retry, WEBHOOK_INTERVAL_MS, RETRY_MS_MAX)
  }

  receive(input: WebhookInput, nowMs: number): readonly WebhookEffect[] {
    switch (input.kind) {
      case 'changed':
        return this.#record(input.change)

      case 'wake':
        return this.#callIfDue(nowMs)

      case 'delivered':
        this.#state = { ...this.#state, unconfirmed: this.#call?.later, attempts: 0 }
        return this.#endCall()

      case 'failed':
        return this.#endCall()
    }
  }

  #record(change: Change): WebhookEffect[] {
    if (this.#call !== undefined) {
      this.#call.later = combine(this.#call.later, change)
    }

    const { unconfirmed: before, attempts } = this.#state
    const unconfirmed = combine(before, change)
    const isSameNews =
      unconfirmed.isByServer === before?.isByServer &&
      unconfirmed.isDeleted === before.isDeleted &&
      unconfirmed.feeds?.length === before.feeds?.length &&
      unconfirmed.hasMoreFeeds === before.hasMoreFeeds
    if (isSameNews && attempts === 0) {
      return []
    }

    this.#state = { ...this.#state, unconfirmed, attempts: 0 }
    return [{ kind: 'save', state: this.#state }]
  }

  #callIfDue(nowMs: number): WebhookEffect[] {
    const { unconfirmed, attempts } = this.#state
    const isDue = nowMs >= (this.wakeAtMs ?? NEVER)
    if (unconfirmed === undefined || !isDue || this.#call !== undefined) {
      return []
    }

    this.#call = {}
    this.#state = { unconfirmed, calledAtMs: nowMs, attempts: attempts + 1 }
    return [{ kind: 'call', change: unconfirmed }]
  }

  #endCall(): WebhookEffect[] {
    this.#call = undefined
    return [{ kind: 'save', state: this.#state }]
  }
}

function combine(earlier: Change | undefined, later: Change): Change {
  const isByServer = later.isByServer && (earlier?.isByServer ?? true)
  const feeds = [...new Set([...(earlier?.feeds ?? []), ...(later.feeds ?? [])])]
  const hasMoreFeeds = earlier?.hasMoreFeeds || feeds.length > NAMED_FEEDS_MAX

  return {
    isByServer,
    isDeleted: later.isDeleted,
    ...(feeds.length > 0 && { feeds: feeds.slice(0, NAMED_FEEDS_MAX) }),
    ...(hasMoreFeeds && { hasMoreFeeds }),
  }
}
