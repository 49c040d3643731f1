// Load shedding: under overload, requests of low priority are refused first, and critical ones
// never. Each priority keeps a share of its own, so a flood of one does not block those below it.

import { COST, PRIORITIES, type Priority } from '../../base/priority-queue.ts'
import { IN_FLIGHT_MAX, IN_FLIGHT_MS_MAX, SHED_FROM, SHED_RETRY_MS } from './limits.ts'

export type Admitted = { readonly pass: true } | { readonly pass: false; readonly retryAfterMs: number }

/** 4 : 2 : 1 : 0.5, as in priority-queue.ts. */
const WEIGHTS = PRIORITIES.reduce((sum, priority) => sum + 1 / COST[priority], 0)
const shareOf = (priority: Priority) => 1 / COST[priority] / WEIGHTS

const PASS: Admitted = { pass: true }

export class LoadShedder {
  /** When each request entered, the oldest first. */
  readonly #entered: Record<Priority, number[]> = { critical: [], high: [], normal: [], low: [] }
  readonly #shed: Record<Priority, number> = { critical: 0, high: 0, normal: 0, low: 0 }

  /**
   * Refuses the request, or counts it until `leave`. `isSlow`: the Durable Objects answer late. Then only reads and writes are limited, not
   * joins: when many peers join at once they slow down their own room, and refused ones would only come again.
   */
  enter(priority: Priority, isSlow: boolean, nowMs: number, inFlightMax: number = IN_FLIGHT_MAX): Admitted {
    const all = Object.values(this.#entered)
    for (const entered of all) while ((entered[0] ?? nowMs) < nowMs - IN_FLIGHT_MS_MAX) entered.shift()
    const inFlight = all.reduce((sum, { length }) => sum + length, 0)
    const waits = isSlow && (priority === 'normal' || priority === 'low')
    const overloaded = waits || inFlight >= inFlightMax * SHED_FROM[priority]
    if (overloaded && this.#entered[priority].length >= inFlightMax * shareOf(priority)) {
      this.#shed[priority]++
      return { pass: false, retryAfterMs: SHED_RETRY_MS[priority] }
    }
    this.#entered[priority].push(nowMs)
    return PASS
  }

  leave(priority: Priority): void {
    // Removes the newest, so requests that never leave become the oldest and expire.
    this.#entered[priority].pop()
  }

  get inFlight(): Readonly<Record<Priority, number>> {
    const { critical, high, normal, low } = this.#entered
    return { critical: critical.length, high: high.length, normal: normal.length, low: low.length }
  }

  /** Number of refused requests since the isolate started. */
  get shed(): Readonly<Record<Priority, number>> {
    return this.#shed
  }
}
