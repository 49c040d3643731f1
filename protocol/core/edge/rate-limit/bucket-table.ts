// A table of token buckets keyed by name, such as one for each IP address. Its size is bounded, so
// a flood from many addresses cannot exhaust memory.

import { FULL_BUCKET, type Rate, type TakeResult, take } from '../../base/token-bucket.ts'

interface TakeOptions {
  /** The number of tokens. Default: 1. */
  readonly cost?: number
  /** Limits the caller to this fraction of the burst, and leaves the rest for urgent requests. */
  readonly share?: number
}

export class BucketTable {
  readonly #sizeMax: number
  /**
   * A bucket is stored as the time at which it will be full again. The map is ordered from least to
   * most recently used.
   */
  readonly #fullAtMs = new Map<string, number>()

  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax
  }

  get size(): number {
    return this.#fullAtMs.size
  }

  /** Takes tokens from the named bucket. If it has too few, says how long to wait for them. */
  take(
    name: string,
    { perSecond, burst }: Rate,
    nowMs: number,
    { cost = 1, share = 1 }: TakeOptions = {},
  ): TakeResult {
    const fullAtMs = this.#fullAtMs.get(name) ?? FULL_BUCKET
    const result = take(fullAtMs, { perSecond, burst: burst * share }, cost, nowMs)
    if (!result.ok) {
      return result
    }

    // Deleting the entry first moves it to the end of the map.
    this.#fullAtMs.delete(name)
    this.#fullAtMs.set(name, result.paidUntilMs)

    if (this.#fullAtMs.size > this.#sizeMax) {
      this.#evict(nowMs)
    }

    return result
  }

  /**
   * Takes one token and returns 0, or returns how many milliseconds remain until a token is
   * available.
   */
  takeOrWaitMs(name: string, rate: Rate, nowMs: number, share = 1): number {
    const result = this.take(name, rate, nowMs, { share })
    return result.ok ? 0 : result.retryAfterMs
  }

  /** Returns the milliseconds until a token is available, without taking one. */
  waitMs(name: string, rate: Rate, nowMs: number): number {
    const result = take(this.#fullAtMs.get(name) ?? FULL_BUCKET, rate, 1, nowMs)
    return result.ok ? 0 : result.retryAfterMs
  }

  /**
   * Evicts full buckets, which are indistinguishable from new ones. If that is not enough, evicts
   * the least recently used bucket.
   */
  #evict(nowMs: number): void {
    for (const [name, fullAtMs] of this.#fullAtMs) {
      if (fullAtMs <= nowMs) {
        this.#fullAtMs.delete(name)
      }
    }

    const [oldest] = this.#fullAtMs.keys()
    if (oldest !== undefined && this.#fullAtMs.size > this.#sizeMax) {
      this.#fullAtMs.delete(oldest)
    }
  }
}
