// Limits how often somebody can make us do something. Each `Rate` has a token bucket of its own.

import { FULL_BUCKET, type Rate, take } from '../../base/token-bucket.ts'

export class RateLimits {
  /** Each bucket is stored as the time at which it is full again. `FULL_BUCKET` is in the past. */
  readonly #fullAtMs = new Map<Rate, number>()

  /** True if `tryTake` would succeed. */
  allows(rate: Rate, nowMs: number): boolean {
    return this.#preview(rate, nowMs).ok
  }

  /** Counts one event against the rate. Returns false, and counts nothing, if it is exceeded. */
  tryTake(rate: Rate, nowMs: number): boolean {
    const result = this.#preview(rate, nowMs)
    if (result.ok) {
      this.#fullAtMs.set(rate, result.paidUntilMs)
    }

    return result.ok
  }

  /** Computes what taking one token would do, without changing the bucket. */
  #preview(rate: Rate, nowMs: number) {
    return take(this.#fullAtMs.get(rate) ?? FULL_BUCKET, rate, 1, nowMs)
  }
}
