// Limits the request rate of a DHT shard, the Durable Object that stores one range of keys. It also
// measures the load, because a shard that is too busy splits in two.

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

type Admission =
  | { readonly kind: 'admitted' }
  | { readonly kind: 'refused'; readonly retryAfterMs: number }

const ADMITTED: Admission = { kind: 'admitted' }

export class ShardLoad {
  readonly #rate: Rate
  /** The state of the token bucket. */
  #paidUntilMs = FULL
  /** The average request rate as it was at `#averagedAtMs`. It decays from then on. */
  #averagePerSecond = 0
  #averagedAtMs = Number.NEGATIVE_INFINITY

  constructor(perSecond: number) {
    this.#rate = { perSecond, burst: 2 * perSecond }
  }

  /**
   * Charges the requests to the rate limit. A refusal says how long to wait before retrying.
   */
  admit(requests: readonly ShardRequest[], nowMs: number): Admission {
    let cost = 0
    for (const request of requests) {
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_PER_REQUEST : 1
    }

    const taken = take(this.#paidUntilMs, this.#rate, cost, nowMs)

    // Refused requests also count towards the measured load, because they are a sign that the shard
    // should split.
    this.#averagePerSecond = this.perSecond(nowMs) + cost / (SHARD_RATE_MS / 1_000)
    this.#averagedAtMs = nowMs

    if (!taken.ok) {
      return { kind: 'refused', retryAfterMs: taken.retryAfterMs }
    }

    this.#paidUntilMs = taken.paidUntilMs
    return ADMITTED
  }

  /**
   * Returns an exponentially weighted average of the request rate. The average is not inflated if
   * the clock jumps backwards.
   */
  perSecond(nowMs: number): number {
    return (
      this.#averagePerSecond * Math.exp(Math.min(0, this.#averagedAtMs - nowMs) / SHARD_RATE_MS)
    )
  }
}
