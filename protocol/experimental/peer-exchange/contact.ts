// What peer exchange (machine.ts) remembers about a peer that is or was connected. The record
// outlasts the link, so that reconnecting neither resets the peer's rate limit nor makes us ask it
// again immediately.

import { RateLimiter } from '../../core/base/token-bucket.ts'
import { NEVER } from '../../core/base/units.ts'

/**
 * Minimum time between two requests to the same peer. It matches the time that a client takes to
 * give up on a failed edge.
 */
export const PEX_AGAIN_MS = 10_000
/** Request timeout. Later answers are dropped as `unexpected`. */
export const PEX_ANSWER_MS = 10_000
/** A peer may send twice as many requests as an honest one does. The rest go unanswered. */
const REQUEST_RATE = { perSecond: 2 / 10, burst: 4 }

export class PexContact {
  readonly peer: string
  readonly #requestLimiter = new RateLimiter()
  #isLinked = false
  #isDistrusted = false
  #askedAtMs: number | undefined
  /** Our request that the peer has not answered yet. The answer must repeat its token. */
  #openRequest: { readonly token: number; readonly deadlineMs: number } | undefined

  constructor(peer: string) {
    this.peer = peer
  }

  /** Sorts the peers that we have never asked first, and the most recently asked one last. */
  static byLastAsked(one: PexContact, other: PexContact): number {
    const longAgo = Number.MIN_SAFE_INTEGER
    return (one.#askedAtMs ?? longAgo) - (other.#askedAtMs ?? longAgo)
  }

  get isLinked(): boolean {
    return this.#isLinked
  }

  /** True once the peer has passed on a forged announcement. */
  get isDistrusted(): boolean {
    return this.#isDistrusted
  }

  get isAwaitingAnswer(): boolean {
    return this.#openRequest !== undefined
  }

  get answerDeadlineMs(): number {
    return this.#openRequest?.deadlineMs ?? NEVER
  }

  wasAskedWithin(periodMs: number, nowMs: number): boolean {
    return this.#askedAtMs !== undefined && nowMs - this.#askedAtMs < periodMs
  }

  mayBeAsked(nowMs: number): boolean {
    const isTooSoon = this.isAwaitingAnswer || this.wasAskedWithin(PEX_AGAIN_MS, nowMs)
    return this.#isLinked && !this.#isDistrusted && !isTooSoon
  }

  onLinked(): void {
    this.#isLinked = true
  }

  onUnlinked(): void {
    this.#isLinked = false
    this.#openRequest = undefined
  }

  distrust(): void {
    this.#isDistrusted = true
    this.#openRequest = undefined
  }

  recordOurRequest(token: number, nowMs: number): void {
    this.#askedAtMs = nowMs
    this.#openRequest = { token, deadlineMs: nowMs + PEX_ANSWER_MS }
  }

  /** Closes our open request. Returns false, and changes nothing, if this is not its token. */
  acceptAnswer(token: number): boolean {
    if (token !== this.#openRequest?.token) {
      return false
    }

    this.#openRequest = undefined
    return true
  }

  expireOurRequest(nowMs: number): void {
    if (nowMs >= this.answerDeadlineMs) {
      this.#openRequest = undefined
    }
  }

  /** Counts a request from the peer. Returns false if it has sent too many. */
  admitRequest(nowMs: number): boolean {
    return this.#requestLimiter.take(REQUEST_RATE, 1, nowMs).ok
  }
}
