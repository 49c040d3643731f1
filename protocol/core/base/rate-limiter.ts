// Token buckets that keep their own state. Code that must store a bucket, such as in a socket's
// attachment, uses the function in token-bucket.ts directly.

import { BoundedMap } from './bounded-map.ts'
import { FULL, type Rate, type TakeResult, take } from './token-bucket.ts'

/** One token bucket, which starts full. */
export class RateLimiter {
  #paidUntilMs = FULL

  /** Takes `cost` tokens. If there are too few, it takes none, and says how long to wait. */
  take(rate: Rate, cost: number, nowMs: number): TakeResult {
    const result = take(this.#paidUntilMs, rate, cost, nowMs)
    if (result.ok) {
      this.#paidUntilMs = result.paidUntilMs
    }

    return result
  }
}

/** One token bucket per key. Beyond `keysMax`, the least recently charged one is forgotten. */
export class KeyedRateLimiter {
  readonly #paidUntilMs: BoundedMap<string, number>

  constructor(keysMax: number) {
    this.#paidUntilMs = new BoundedMap(keysMax)
  }

  take(key: string, rate: Rate, cost: number, nowMs: number): TakeResult {
    const result = take(this.#paidUntilMs.get(key) ?? FULL, rate, cost, nowMs)
    if (result.ok) {
      this.#paidUntilMs.set(key, result.paidUntilMs)
    }

    return result
  }

  /** Takes `cost` tokens even if there are too few, for work that has already been done. */
  charge(key: string, rate: Rate, cost: number, nowMs: number): void {
    const paidUntilMs = Math.max(this.#paidUntilMs.get(key) ?? FULL, nowMs)
    this.#paidUntilMs.set(key, paidUntilMs + (cost / rate.perSecond) * 1_000)
  }
}
