// A subscriber's estimate of the edge's clock, on which all messages are timestamped. Each welcome
// states the edge's time. Parameters named `nowMs` are on the host's monotonic clock.

import { NEVER } from '../../../core/base/units.ts'
import { messageTimeMs } from '../message.ts'
import { AGE_MAX_MS, AHEAD_MAX_MS, CLOCK_ERROR_MS } from './limits.ts'

/**
 * We correct our estimate of the edge's clock only if the time in a welcome differs from it by more
 * than this. Smaller differences are attributed to network delay.
 */
const CLOCK_STEP_MS = 1_000

export class TopicClock {
  /** The edge's time at the first welcome. */
  #subscribedAtMs = NEVER
  /** The edge's time at the latest welcome. */
  #connectedAtMs = NEVER
  /** The edge's clock minus ours. */
  #offsetMs = 0

  get hasBeenSet(): boolean {
    return this.#subscribedAtMs !== NEVER
  }

  toEdgeTime(nowMs: number): number {
    return nowMs + this.#offsetMs
  }

  /** Takes the time from a welcome. Returns how far this has moved our estimate. */
  synchronize(edgeMs: number, nowMs: number): number {
    const isFirst = !this.hasBeenSet
    const errorMs = edgeMs - this.toEdgeTime(nowMs)
    const stepMs = isFirst || Math.abs(errorMs) > CLOCK_STEP_MS ? errorMs : 0

    this.#offsetMs += stepMs
    this.#connectedAtMs = edgeMs

    if (isFirst) {
      this.#subscribedAtMs = edgeMs
    }

    return stepMs
  }

  /** Returns the edge time at which the message with this id was sent. */
  sentAtMs(id: string, nowMs: number): number {
    return messageTimeMs(id, this.toEdgeTime(nowMs))
  }

  /** Returns true if a message is neither too old nor too far in the future to be accepted. */
  isTimely(id: string, nowMs: number): boolean {
    const ageMs = this.toEdgeTime(nowMs) - this.sentAtMs(id, nowMs)
    return ageMs <= AGE_MAX_MS && ageMs >= -AHEAD_MAX_MS
  }

  /** Returns true if a message was sent after we subscribed, allowing for clock errors. */
  isSinceSubscription(id: string, nowMs: number): boolean {
    return this.sentAtMs(id, nowMs) >= this.#subscribedAtMs - CLOCK_ERROR_MS
  }

  /** Returns true if a message was sent after the relay accepted our current socket. */
  isSinceConnection(id: string, nowMs: number): boolean {
    return this.sentAtMs(id, nowMs) > this.#connectedAtMs
  }
}
