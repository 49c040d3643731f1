// Limits the request rate of a shard, and measures the load that decides when it splits.

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import type { ShardRequest } from '../types.ts'

/**
 * The request rate is averaged over this period. Splits are permanent, so a short burst should not
 * cause one.
 */
const SHARD_RATE_MS = 60_000

/**
 * For rate limiting, this many keys in a provider list count as one extra request. Each key writes
 * only a single row, which is cheap compared to the overhead of a request.
 */
const KEYS_PER_REQUEST = 32

export class ShardLoad {
  readonly #rate: Rate
  #paidUntilMs = FULL
  #perSecond = 0
  #atMs = Number.NEGATIVE_INFINITY

  constructor(perSecond: number) {
    this.#rate = { perSecond, burst: 2 * perSecond }
  }

  /**
   * Charges the requests to the rate limit. Returns undefined if they are accepted. If they are
   * refused, it returns the number of milliseconds to wait before retrying.
   */
  refuse(requests: readonly ShardRequest[], nowMs: number): number | undefined {
    let cost = 0
    for (const request of requests) {
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_PER_REQUEST : 1
    }

    const taken = take(this.#paidUntilMs, this.#rate, cost, nowMs)

    // Refused requests also count towards the measured load, because they are a sign that the shard
    // should split.
    this.#perSecond = this.perSecond(nowMs) + cost / (SHARD_RATE_MS / 1_000)
    this.#atMs = nowMs

    if (!taken.ok) {
      return taken.retryAfterMs
    }

    this.#paidUntilMs = taken.paidUntilMs
    return undefined
  }

  /**
   * Returns an exponentially weighted average of the request rate. The average is not inflated if
   * the clock jumps backwards.
   */
  perSecond(nowMs: number): number {
    return this.#perSecond * Math.exp(Math.min(0, this.#atMs - nowMs) / SHARD_RATE_MS)
  }
}
