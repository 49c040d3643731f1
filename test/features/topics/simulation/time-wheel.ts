// Virtual time in whole milliseconds. The simulation of topics uses this instead of the heap in
// test/sim/simulator.ts, because it schedules an event in constant time, which matters when 100,000
// subscribers have a million pending events.

import { START_TIME_MS } from '../../../sim/simulator.ts'

export class TimeWheel {
  nowMs = START_TIME_MS
  /** Keyed by milliseconds since the start. */
  readonly #slots = new Map<number, (() => void)[]>()

  /**
   * Schedules an event. If the time is in the past, the event runs now, after the events that are
   * already due.
   */
  at(atMs: number, run: () => void): void {
    const slot = (Math.ceil(Math.max(atMs, this.nowMs)) - START_TIME_MS) | 0
    this.#slots.get(slot)?.push(run) ?? this.#slots.set(slot, [run])
  }

  after(ms: number, run: () => void): void {
    this.at(this.nowMs + ms, run)
  }

  every(ms: number, run: () => void): void {
    this.after(ms, () => {
      run()
      this.every(ms, run)
    })
  }

  run(ms: number): void {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs++) {
      this.runDue()
    }
  }

  /** Runs the events that are due in the current millisecond, without advancing the time. */
  runDue(): void {
    const slot = (this.nowMs - START_TIME_MS) | 0
    for (const event of this.#slots.get(slot) ?? []) {
      event()
    }

    this.#slots.delete(slot)
  }
}

/**
 * Wakes a machine at the time that it requests. If that time is later postponed, the earlier alarm
 * still fires but has no effect.
 */
export class WheelAlarm {
  readonly #wheel: TimeWheel
  readonly #ring: () => void
  #atMs = Number.POSITIVE_INFINITY

  constructor(wheel: TimeWheel, ring: () => void) {
    this.#wheel = wheel
    this.#ring = () => {
      if (this.#atMs > wheel.nowMs) {
        return
      }

      this.#atMs = Number.POSITIVE_INFINITY
      ring()
    }
  }

  set(atMs: number | undefined): void {
    if (atMs === undefined || atMs >= this.#atMs) {
      return
    }

    this.#atMs = atMs
    this.#wheel.at(atMs, this.#ring)
  }
}
