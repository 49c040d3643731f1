// A table of token buckets keyed by name, such as one for each IP address. Its size is bounded, so
// a flood from many addresses cannot exhaust memory.

import { FULL, type Rate, type TakeResult, take } from '../../base/token-bucket.ts'

export class BucketTable {
  readonly #sizeMax: number
  /** Ordered from least to most recently used. */
  readonly #paidUntilMs = new Map<string, number>()

  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax
  }

  get size(): number {
    return this.#paidUntilMs.size
  }

  /**
   * Takes `cost` tokens. `share` limits the caller to a fraction of the burst, which leaves the
   * rest for more urgent requests.
   */
  take(name: string, { perSecond, burst }: Rate, nowMs: number, share = 1, cost = 1): TakeResult {
    const paidUntilMs = this.#paidUntilMs.get(name) ?? FULL
    const taken = take(paidUntilMs, { perSecond, burst: burst * share }, cost, nowMs)
    if (!taken.ok) {
      return taken
    }

    // Deleting the entry first moves it to the end of the map.
    this.#paidUntilMs.delete(name)
    this.#paidUntilMs.set(name, taken.paidUntilMs)

    if (this.#paidUntilMs.size > this.#sizeMax) {
      this.#makeRoom(nowMs)
    }

    return taken
  }

  /**
   * Takes one token and returns 0, or returns how many milliseconds remain until a token is
   * available.
   */
  takeOrWaitMs(name: string, rate: Rate, nowMs: number, share = 1): number {
    const taken = this.take(name, rate, nowMs, share)
    return taken.ok ? 0 : taken.retryAfterMs
  }

  /** Returns the fraction of the burst that has been used, from 0 to 1. */
  used(name: string, { perSecond, burst }: Rate, nowMs: number): number {
    const untilFullMs = (this.#paidUntilMs.get(name) ?? FULL) - nowMs
    return Math.min(1, Math.max(0, (untilFullMs / 1_000) * (perSecond / burst)))
  }

  /** Returns the milliseconds until a token is available, without taking one. */
  waitMs(name: string, rate: Rate, nowMs: number): number {
    const taken = take(this.#paidUntilMs.get(name) ?? FULL, rate, 1, nowMs)
    return taken.ok ? 0 : taken.retryAfterMs
  }

  /**
   * Evicts full buckets, which are indistinguishable from new ones. If that is not enough, evicts
   * the least recently used bucket.
   */
  #makeRoom(nowMs: number): void {
    for (const [name, paidUntilMs] of this.#paidUntilMs) {
      if (paidUntilMs <= nowMs) {
        this.#paidUntilMs.delete(name)
      }
    }

    const [oldest] = this.#paidUntilMs.keys()
    if (oldest !== undefined && this.#paidUntilMs.size > this.#sizeMax) {
      this.#paidUntilMs.delete(oldest)
    }
  }
}
