// Limits the request rate of a DHT shard, the Durable Object that stores one range of keys. It also
// measures the load, because a shard that is too busy splits in two.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate, TakeResult } from '../../core/base/token-bucket.ts'
import type { ShardRequest } from '../types.ts'

/**
 * The request rate is averaged over this period. Splits are permanent, so a short burst should not
 * cause one.
 */
const AVERAGING_WINDOW_MS = 60_000

/**
 * For rate limiting, this many keys in a provider list count as one extra request. Each key writes
 * only a single row, which is cheap compared to the overhead of a request.
 */
const KEYS_PER_REQUEST = 32

export class ShardLoad {
  readonly #rate: Rate
  readonly #limiter = new RateLimiter()
  /** The average request rate as it was at `#averagedAtMs`. It decays from then on. */
  #averagePerSecond = 0
  #averagedAtMs = Number.NEGATIVE_INFINITY

  constructor(perSecond: number) {
    this.#rate = { perSecond, burst: 2 * perSecond }
  }

  /**
   * Charges the requests to the rate limit. A refusal says how long to wait before retrying.
   */
  admit(requests: readonly ShardRequest[], nowMs: number): TakeResult {
    let cost = 0
    for (const request of requests) {
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_PER_REQUEST : 1
    }

    // Refused requests also count towards the measured load, because they are a sign that the shard
    // should split.
    const windowSeconds = AVERAGING_WINDOW_MS / 1_000
    this.#averagePerSecond = this.perSecond(nowMs) + cost / windowSeconds
    this.#averagedAtMs = nowMs

    return this.#limiter.take(this.#rate, cost, nowMs)
  }

  /**
   * Returns an exponentially weighted average of the request rate. The average is not inflated if
   * the clock jumps backwards.
   */
  perSecond(nowMs: number): number {
    const elapsedMs = Math.max(0, nowMs - this.#averagedAtMs)
    const decay = Math.exp(-elapsedMs / AVERAGING_WINDOW_MS)
    return this.#averagePerSecond * decay
  }
}
