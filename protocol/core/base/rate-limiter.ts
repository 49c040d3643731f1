// Token buckets that keep their own state. Code that must store a bucket, such as in a socket's
// attachment, uses the function in token-bucket.ts directly.
//
// A bucket is stored as the time at which it will be full again. `FULL_BUCKET` is in the past.

import { BoundedMap } from './bounded-map.ts'
import {
  FULL_BUCKET,
  overdraw as overdrawTokens,
  type Rate,
  type TakeResult,
  take as takeTokens,
} from './token-bucket.ts'

/** One token bucket, which starts full. */
export class RateLimiter {
  #fullAtMs = FULL_BUCKET

  /** Takes `cost` tokens. If there are too few, it takes none, and says how long to wait. */
  take(rate: Rate, cost: number, nowMs: number): TakeResult {
    const result = takeTokens(this.#fullAtMs, rate, cost, nowMs)
    if (result.ok) {
      this.#fullAtMs = result.paidUntilMs
    }

    return result
  }
}

/** One token bucket per key. Beyond `keysMax`, the one least recently drawn on is forgotten. */
export class KeyedRateLimiter {
  readonly #fullAtMs: BoundedMap<string, number>

  constructor(keysMax: number) {
    this.#fullAtMs = new BoundedMap(keysMax)
  }

  take(key: string, rate: Rate, cost: number, nowMs: number): TakeResult {
    const result = takeTokens(this.#fullAtMs.get(key) ?? FULL_BUCKET, rate, cost, nowMs)
    if (result.ok) {
      this.#fullAtMs.set(key, result.paidUntilMs)
    }

    return result
  }

  /** Takes `cost` tokens even if there are too few, for work that has already been done. */
  overdraw(key: string, rate: Rate, cost: number, nowMs: number): void {
    this.#fullAtMs.set(
      key,
      overdrawTokens(this.#fullAtMs.get(key) ?? FULL_BUCKET, rate, cost, nowMs),
    )
  }
}
