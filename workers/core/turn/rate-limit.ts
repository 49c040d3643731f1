// Limits how often a pass gets TURN credentials from this isolate. A client needs them once an hour.

import { FULL, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'
import {
  TURN_ASKERS_MAX,
  TURN_ASKS_BURST,
  TURN_ASKS_PER_SECOND,
} from '../../../protocol/core/edge/turn/limits.ts'

const RATE: Rate = { perSecond: TURN_ASKS_PER_SECOND, burst: TURN_ASKS_BURST }

export class Allowance {
  /** By pass or address, the most recent at the end. */
  readonly #paidUntilMs = new Map<string, number>()
  readonly #askersMax: number
  readonly #rate: Rate

  constructor(askersMax = TURN_ASKERS_MAX, rate = RATE) {
    this.#rate = rate
    this.#askersMax = askersMax
  }

  /** Returns how long to wait. 0: allowed. */
  take(asker: string, nowMs: number): number {
    const taken = take(this.#paidUntilMs.get(asker) ?? FULL, this.#rate, 1, nowMs)
    if (!taken.ok) return taken.retryAfterMs
    this.#paidUntilMs.delete(asker)
    for (const oldest of this.#paidUntilMs.keys()) {
      if (this.#paidUntilMs.size < this.#askersMax) break
      this.#paidUntilMs.delete(oldest)
    }
    this.#paidUntilMs.set(asker, taken.paidUntilMs)
    return 0
  }
}
