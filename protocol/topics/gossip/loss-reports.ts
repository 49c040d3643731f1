// Decides when a subscriber of a topic tells its application, with a `missed` event, that messages
// may have been lost. One event covers all losses known by then, and events are spaced out.

import { NEVER } from '../../core/base/units.ts'

/** Minimum interval between events while a cause of loss, such as a slow connection, persists. */
const MISSED_EVERY_MS = 5_000

export class LossReports {
  #dueAtMs = NEVER
  #allowedFromMs = Number.NEGATIVE_INFINITY

  /** When the next event is due, or `NEVER` (infinity) if none is scheduled. */
  get dueAtMs(): number {
    return this.#dueAtMs
  }

  /** Schedules an event for as soon as it is allowed. */
  schedule(nowMs: number): void {
    const earliestMs = Math.max(nowMs, this.#allowedFromMs)
    this.#dueAtMs = Math.min(this.#dueAtMs, earliestMs)
  }

  onReported(nowMs: number): void {
    this.#dueAtMs = NEVER
    this.#allowedFromMs = nowMs + MISSED_EVERY_MS
  }
}
