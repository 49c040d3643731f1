// Limits how many requests an isolate handles at once. They usually pile up because Durable Objects
// are slow. Requests are then refused in order of their priority: first `low` (by default, reads),
// then `normal` (writes), then `high` (such as joins). `critical` requests are never refused.
//
// Each priority is guaranteed a share of the capacity, so that a flood at one priority cannot
// starve the lower ones.

import { PRIORITIES, type Priority } from '../../base/priority-queue.ts'

/**
 * The default limit on requests in flight. If each of them had a 64 KiB body, they would fill half
 * of an isolate's 128 MB of memory.
 */
export const IN_FLIGHT_MAX = 1_024
/**
 * A request stops counting as in flight after this long. By then, either its client has
 * disconnected or an object has failed to respond.
 */
export const IN_FLIGHT_MS_MAX = 60_000
/**
 * Once the requests in flight reach this fraction of the limit, a request of this priority is
 * admitted only if the priority has not used up its guaranteed share.
 */
const SHED_THRESHOLD = {
  critical: Number.POSITIVE_INFINITY,
  high: 1,
  normal: 0.75,
  low: 0.5,
} as const
const GUARANTEED_SHARE = { critical: 8 / 15, high: 4 / 15, normal: 2 / 15, low: 1 / 15 } as const
/** How long a refused client should wait before it retries. Clients add their own jitter. */
const RETRY_MS = { critical: 500, high: 1_000, normal: 2_000, low: 5_000 } as const

export class InFlightLimiter {
  /** The start times of the requests in flight, oldest first. */
  readonly #startTimes: Record<Priority, number[]> = { critical: [], high: [], normal: [], low: [] }

  /**
   * Admits a request and returns 0, or returns how long its client should wait. An admitted request
   * counts as in flight until `leave` is called.
   */
  enterOrWaitMs(
    priority: Priority,
    areObjectsSlow: boolean,
    nowMs: number,
    inFlightMax: number,
  ): number {
    this.#forgetStuckRequests(nowMs)

    const totalInFlight = PRIORITIES.reduce((sum, level) => sum + this.count(level), 0)
    const isCrowded = totalInFlight >= inFlightMax * SHED_THRESHOLD[priority]

    // While Durable Objects are slow, reads and writes are restricted, but joins are not. A burst
    // of joins slows down only the room being joined, and refused peers would just retry.
    const isReadOrWrite = priority === 'low' || priority === 'normal'
    const isUnderPressure = isCrowded || (areObjectsSlow && isReadOrWrite)

    const hasUsedShare = this.count(priority) >= inFlightMax * GUARANTEED_SHARE[priority]
    if (isUnderPressure && hasUsedShare) {
      return RETRY_MS[priority]
    }

    this.#startTimes[priority].push(nowMs)
    return 0
  }

  leave(priority: Priority): void {
    // We do not know which start time belongs to this request. Removing the newest one ensures that
    // requests which never finish eventually expire.
    this.#startTimes[priority].pop()
  }

  count(priority: Priority): number {
    return this.#startTimes[priority].length
  }

  #forgetStuckRequests(nowMs: number): void {
    for (const times of Object.values(this.#startTimes)) {
      while ((times[0] ?? nowMs) < nowMs - IN_FLIGHT_MS_MAX) {
        times.shift()
      }
    }
  }
}
