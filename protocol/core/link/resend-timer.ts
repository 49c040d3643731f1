// The retransmission timer of one sequence of messages. Its timeout follows the round-trip time,
// and doubles each time that it expires.

import { RESEND_MAX_MS, RESEND_MIN_MS } from './limits.ts'

/**
 * Our data counts as *unanswered* when consecutive timeouts add up to this, which suggests that the
 * peer cannot read our frames. Starting from the shortest timeout, that takes four timeouts, or 7.5
 * s.
 */
const UNANSWERED_MS = 7_000

export class ResendTimer {
  /** Undefined while the timer is stopped. */
  dueAtMs: number | undefined
  readonly #usesLongestTimeout: () => boolean
  #adaptiveTimeoutMs = RESEND_MIN_MS
  /** The number and total length of the timeouts that have expired since the last progress. */
  #timeoutCount = 0
  #stalledMs = 0

  constructor(usesLongestTimeout: () => boolean) {
    this.#usesLongestTimeout = usesLongestTimeout
  }

  /** Starts the timer, unless it is running. */
  start(nowMs: number): void {
    this.dueAtMs ??= nowMs + this.#timeoutMs
  }

  /** Stops the timer, and forgets the timeouts that have expired. */
  stop(): void {
    this.dueAtMs = undefined
    this.#clearStall()
  }

  /** Returns to the shortest timeout, because what we knew about the round trip is outdated. */
  reset(): void {
    this.#adaptiveTimeoutMs = RESEND_MIN_MS
  }

  /** Sets the timeout to two round trips. */
  addSample(roundTripMs: number): void {
    this.#adaptiveTimeoutMs = Math.min(RESEND_MAX_MS, Math.max(RESEND_MIN_MS, 2 * roundTripMs))
  }

  /** Call this when the timer has expired. It starts again with at least twice the timeout. */
  backOff(roundTripMs: number, nowMs: number): void {
    this.#timeoutCount++
    this.#stalledMs += this.#timeoutMs

    this.addSample(Math.max(this.#adaptiveTimeoutMs, roundTripMs))
    this.dueAtMs = nowMs + this.#timeoutMs
  }

  /**
   * Returns true if our data is unanswered, and then starts counting again. A single timeout never
   * counts, however long it is, because nothing has been resent yet when it expires.
   */
  takeUnanswered(): boolean {
    const isUnanswered = this.#timeoutCount >= 2 && this.#stalledMs >= UNANSWERED_MS
    if (isUnanswered) {
      this.#clearStall()
    }

    return isUnanswered
  }

  #clearStall(): void {
    this.#timeoutCount = 0
    this.#stalledMs = 0
  }

  get #timeoutMs(): number {
    return this.#usesLongestTimeout() ? RESEND_MAX_MS : this.#adaptiveTimeoutMs
  }
}
