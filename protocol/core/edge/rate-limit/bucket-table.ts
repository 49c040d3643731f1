// Token buckets by name, such as one for each address. The table has a maximum size, so a flood with many names cannot fill the memory.

import { FULL, type Rate, type TakeResult, take } from '../../base/token-bucket.ts'

export class BucketTable {
  readonly #sizeMax: number
  /** The least recently used first. */
  readonly #paidUntilMs = new Map<string, number>()

  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax
  }

  get size(): number {
    return this.#paidUntilMs.size
  }

  /** `share`: only this part of the burst can be used. Urgent requests can use the rest. */
  take(name: string, { perSecond, burst }: Rate, nowMs: number, share = 1, cost = 1): TakeResult {
    const taken = take(this.#paidUntilMs.get(name) ?? FULL, { perSecond, burst: burst * share }, cost, nowMs)
    if (!taken.ok) return taken
    this.#paidUntilMs.delete(name)
    this.#paidUntilMs.set(name, taken.paidUntilMs)
    if (this.#paidUntilMs.size > this.#sizeMax) this.#makeRoom(nowMs)
    return taken
  }

  /** Takes one token and returns 0, or returns how many milliseconds remain until a token is available. */
  takeOrWaitMs(name: string, rate: Rate, nowMs: number, share = 1): number {
    const taken = this.take(name, rate, nowMs, share)
    return taken.ok ? 0 : taken.retryAfterMs
  }

  /** Returns which part of the burst is spent, from 0 to 1. */
  used(name: string, { perSecond, burst }: Rate, nowMs: number): number {
    const owedMs = (this.#paidUntilMs.get(name) ?? FULL) - nowMs
    return Math.min(1, Math.max(0, (owedMs / 1_000) * (perSecond / burst)))
  }

  /** Returns when a token is available, without taking it. 0: now. */
  waitMs(name: string, rate: Rate, nowMs: number): number {
    const taken = take(this.#paidUntilMs.get(name) ?? FULL, rate, 1, nowMs)
    return taken.ok ? 0 : taken.retryAfterMs
  }

  /** Deletes full buckets, because a new one is full, too. If no bucket is full, deletes the least recently used. */
  #makeRoom(nowMs: number): void {
    for (const [name, paidUntilMs] of this.#paidUntilMs)
      if (paidUntilMs <= nowMs) this.#paidUntilMs.delete(name)
    const [first] = this.#paidUntilMs.keys()
    if (first !== undefined && this.#paidUntilMs.size > this.#sizeMax) this.#paidUntilMs.delete(first)
  }
}
