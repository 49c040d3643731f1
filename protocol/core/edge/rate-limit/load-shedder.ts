// Decides which requests an overloaded isolate refuses, and remembers why for the health check.
// Either too many requests arrive (flood-limiter.ts), or too many are being handled at once
// (in-flight-limiter.ts). The Worker keeps one `LoadShedder` for each isolate.

import { FloodLimiter } from './flood-limiter.ts'
import { InFlightLimiter } from './in-flight-limiter.ts'

/**
 * The reasons for refusing a request, most serious first. `slow-bodies` means too many slow
 * uploads, which the middleware detects by itself.
 */
const CAUSES = ['in-flight', 'flood', 'slow-bodies'] as const
export type ShedCause = (typeof CAUSES)[number]
/** The health check reports a refusal for this long. */
const REPORT_PERIOD_MS = 10_000

export class LoadShedder {
  readonly flood = new FloodLimiter()
  readonly inFlight = new InFlightLimiter()
  /** When a request was last refused for each reason. */
  readonly #shedAtMs = new Map<ShedCause, number>()

  /** Records that a request was refused, so that the health check can report it. */
  noteShed(cause: ShedCause, nowMs: number): void {
    this.#shedAtMs.set(cause, nowMs)
  }

  /** Returns the most serious reason for which a request was refused recently. */
  findRecentCause(nowMs: number): ShedCause | undefined {
    return CAUSES.find((cause) => {
      const atMs = this.#shedAtMs.get(cause)
      return atMs !== undefined && nowMs - atMs < REPORT_PERIOD_MS
    })
  }
}
