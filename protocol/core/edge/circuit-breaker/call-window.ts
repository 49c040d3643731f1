// Counts recent calls by result. Time is divided into slices, and the oldest slice expires as a whole.

import { BREAKER_SLICES } from './limits.ts'

export interface CallCounts {
  readonly calls: number
  readonly failed: number
  /** Calls that failed or were slow. They open a breaker. */
  readonly bad: number
  /** Calls that failed or were not prompt. */
  readonly late: number
}

type Counts = { -readonly [name in keyof CallCounts]: number }

const none = (): Counts => ({ calls: 0, failed: 0, bad: 0, late: 0 })

export class CallWindow {
  readonly #sliceMs: number
  readonly #slices: Counts[] = Array.from({ length: BREAKER_SLICES }, none)
  #sum = none()
  /** The number of the newest slice since 1970. */
  #newest = 0

  constructor(windowMs: number) {
    this.#sliceMs = windowMs / BREAKER_SLICES
  }

  note(
    call: { readonly failed: boolean; readonly bad: boolean; readonly late: boolean },
    nowMs: number,
  ): void {
    this.#forget(nowMs)
    for (const counts of [this.#slices[this.#newest % BREAKER_SLICES] as Counts, this.#sum]) {
      counts.calls++
      if (call.failed) counts.failed++
      if (call.bad) counts.bad++
      if (call.late) counts.late++
    }
  }

  counts(nowMs: number): CallCounts {
    this.#forget(nowMs)
    return this.#sum
  }

  clear(): void {
    for (const slice of this.#slices) Object.assign(slice, none())
    this.#sum = none()
  }

  /** Does nothing if the clock went back. */
  #forget(nowMs: number): void {
    const newest = Math.floor(nowMs / this.#sliceMs)
    if (newest - this.#newest >= BREAKER_SLICES) {
      this.clear()
      this.#newest = newest
      return
    }
    while (this.#newest < newest) {
      const slice = this.#slices[++this.#newest % BREAKER_SLICES] as Counts
      this.#sum.calls -= slice.calls
      this.#sum.failed -= slice.failed
      this.#sum.bad -= slice.bad
      this.#sum.late -= slice.late
      Object.assign(slice, none())
    }
  }
}
