// How much work a pass costs: one bit more for each doubling of the load. Only given passes count as load, because requests for challenges
// are free.

import {
  LOAD_WINDOW_MS,
  PASSES_PER_SECOND_CALM,
  PROOF_OF_WORK_BITS,
  PROOF_OF_WORK_BITS_MAX,
} from './limits.ts'

export function difficulty(passesPerSecond: number, base: number = PROOF_OF_WORK_BITS): number {
  const doublings = Math.ceil(Math.log2(Math.max(1, passesPerSecond / PASSES_PER_SECOND_CALM)))
  return Math.min(PROOF_OF_WORK_BITS_MAX, base + doublings)
}

/** Events per second. The weight of an event halves with each window. */
export class PassLoad {
  #weight = 0
  #atMs = 0

  note(nowMs: number): void {
    this.#weight = this.#weightAt(nowMs) + 1
    this.#atMs = Math.max(this.#atMs, nowMs)
  }

  perSecond(nowMs: number): number {
    // At a steady rate of one event in a window, the weight is 1 / ln 2.
    return (this.#weightAt(nowMs) * Math.LN2 * 1_000) / LOAD_WINDOW_MS
  }

  #weightAt(nowMs: number): number {
    return this.#weight * 2 ** (-Math.max(0, nowMs - this.#atMs) / LOAD_WINDOW_MS)
  }
}
