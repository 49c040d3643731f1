// Times how long a member of an agreement waits for the vote on one decision to make progress. When
// the time is up, the member machine (machine.ts) asks for a new round with another leader.

import { NEVER } from '../../../core/base/units.ts'
import { LEADER_TIMEOUT_MAX_MS, LEADER_TIMEOUT_MS } from '../limits.ts'

/** Each timeout without progress makes the next one this many times longer. */
const TIMEOUT_GROWTH = 1.25

export class ProgressTimer {
  #dueAtMs = NEVER
  #timeoutCount = 0

  get dueAtMs(): number {
    return this.#dueAtMs
  }

  get hasTimedOut(): boolean {
    return this.#timeoutCount > 0
  }

  /**
   * Proposals are large and rarely lost, so they are resent only on timeouts 1, 2, 4, 8 and so on.
   */
  get isResendDue(): boolean {
    return Number.isInteger(Math.log2(this.#timeoutCount))
  }

  /** Makes sure that the timer fires no later than `atMs`. */
  fireBy(atMs: number): void {
    this.#dueAtMs = Math.min(this.#dueAtMs, atMs)
  }

  /**
   * Starts the wait over, because the vote has made progress. It doubles with each round that a
   * validator leads. Otherwise slow validators would abandon every round before it can finish.
   */
  restart(round: number, nowMs: number): void {
    const waitMs = LEADER_TIMEOUT_MS * 2 ** Math.max(0, round - 1)
    this.#dueAtMs = nowMs + Math.min(waitMs, LEADER_TIMEOUT_MAX_MS)
  }

  /** Counts a timeout, and starts the next wait. */
  backOff(nowMs: number): void {
    const waitMs = LEADER_TIMEOUT_MS * TIMEOUT_GROWTH ** this.#timeoutCount
    this.#dueAtMs = nowMs + Math.min(waitMs, LEADER_TIMEOUT_MAX_MS)
    this.#timeoutCount++
  }

  cancel(): void {
    this.#dueAtMs = NEVER
  }
}
