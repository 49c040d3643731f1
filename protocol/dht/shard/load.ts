// Limits the requests to a shard, and measures their recent rate.

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import type { ShardRequest } from '../types.ts'
import { SHARD_RATE_MS } from './limits.ts'

/** Provided keys that cost as much as one request. A key is one row, which is cheap beside the fixed cost of a request. */
const KEYS_OF_A_REQUEST = 32

export class Load {
  readonly #rate: Rate
  #paidUntilMs = FULL
  #perSecond = 0
  #atMs = Number.NEGATIVE_INFINITY

  constructor(rate: Rate) {
    this.#rate = rate
  }

  /** Returns undefined if the requests are accepted. Otherwise returns the time until they may be repeated, in ms. */
  refuse(requests: readonly ShardRequest[], nowMs: number): number | undefined {
    let cost = 0
    for (const request of requests)
      cost += request.kind === 'provide' ? 1 + request.keys.length / KEYS_OF_A_REQUEST : 1
    const taken = take(this.#paidUntilMs, this.#rate, cost, nowMs)
    // Refused requests count too, because they are a reason to split.
    this.#perSecond = this.perSecond(nowMs) + cost / (SHARD_RATE_MS / 1_000)
    this.#atMs = nowMs
    if (!taken.ok) return taken.retryAfterMs
    this.#paidUntilMs = taken.paidUntilMs
    return undefined
  }

  /** Returns the average rate, in which older requests count less. A clock that is set back does not raise it. */
  perSecond(nowMs: number): number {
    return this.#perSecond * Math.exp(Math.min(0, this.#atMs - nowMs) / SHARD_RATE_MS)
  }
}
