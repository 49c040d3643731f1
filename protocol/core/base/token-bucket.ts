// A token bucket stored as a single number, `paidUntilMs`: the time at which the bucket will be
// full again (the GCRA algorithm). This fits into a socket's attachment, and needs no refill timer.

import { BoundedMap } from './containers/bounded-map.ts'

export interface Rate {
  readonly perSecond: number
  readonly burst: number
}

/** The state of a full bucket. Any other time in the past also means that the bucket is full. */
export const FULL_BUCKET = 0

const ROUNDING_TOLERANCE_MS = 0.001

export type TakeResult =
  | { readonly ok: true; readonly paidUntilMs: number }
  | { readonly ok: false; readonly retryAfterMs: number }

/**
 * Takes `cost` tokens, or returns how long to wait for them. A cost larger than the burst size is
 * allowed if the bucket is full. The bucket then takes correspondingly longer to refill.
 */
export function take(paidUntilMs: number, rate: Rate, cost: number, nowMs: number): TakeResult {
  // Tokens are measured by the time that they take to refill.
  const costMs = (cost / rate.perSecond) * 1_000
  const capacityMs = (Math.max(rate.burst, cost) / rate.perSecond) * 1_000

  const fullAtMs = Math.max(paidUntilMs, nowMs) + costMs
  const missingMs = fullAtMs - nowMs - capacityMs
  if (missingMs <= ROUNDING_TOLERANCE_MS) {
    return { ok: true, paidUntilMs: fullAtMs }
  }

  return { ok: false, retryAfterMs: Math.ceil(missingMs) }
}

/** Takes `cost` tokens even if there are too few. Returns when the bucket will be full again. */
export function overdraw(paidUntilMs: number, rate: Rate, cost: number, nowMs: number): number {
  return Math.max(paidUntilMs, nowMs) + (cost / rate.perSecond) * 1_000
}

// ---- buckets that keep their own state ----------------------------------------------------------

/** One token bucket, which starts full. */
export class RateLimiter {
  #fullAtMs = FULL_BUCKET

  /** Takes `cost` tokens. If there are too few, it takes none, and says how long to wait. */
  take(rate: Rate, cost: number, nowMs: number): TakeResult {
    const result = take(this.#fullAtMs, rate, cost, nowMs)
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
    const result = take(this.#fullAtMs.get(key) ?? FULL_BUCKET, rate, cost, nowMs)
    if (result.ok) {
      this.#fullAtMs.set(key, result.paidUntilMs)
    }

    return result
  }

  /** Takes `cost` tokens even if there are too few, for work that has already been done. */
  overdraw(key: string, rate: Rate, cost: number, nowMs: number): void {
    this.#fullAtMs.set(key, overdraw(this.#fullAtMs.get(key) ?? FULL_BUCKET, rate, cost, nowMs))
  }
}
