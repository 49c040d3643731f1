// Collects the outcomes of clients' attempts to connect directly to each other, until this isolate
// sends its next report to the metrics service.

import { ATTEMPT_REPORTS_MAX } from '../../protocol/core/webrtc/paths/limits.ts'
import type { Attempt } from '../../protocol/monitoring/attempts.ts'

/** Maximum number of attempts that wait for the next report. */
const BUFFERED_ATTEMPTS_MAX = 256
/** One address prefix gets as many of those places as one honest client would use. */
const ATTEMPTS_PER_PREFIX_MAX = ATTEMPT_REPORTS_MAX

class AttemptBuffer {
  readonly #unreported: Attempt[] = []

  /** Drops the attempt if the buffer is full, or has too many from the same address prefix. */
  add(attempt: Attempt): void {
    const prefix = reporterPrefix(attempt)
    const fromSamePrefix = this.#unreported.filter((other) => reporterPrefix(other) === prefix)

    const isFull = this.#unreported.length >= BUFFERED_ATTEMPTS_MAX
    if (!isFull && fromSamePrefix.length < ATTEMPTS_PER_PREFIX_MAX) {
      this.#unreported.push(attempt)
    }
  }

  /** Removes and returns the attempts that have not been reported yet. */
  take(): Attempt[] {
    return this.#unreported.splice(0)
  }
}

export const attemptBuffer = new AttemptBuffer()

function reporterPrefix({ ends: [reporter] }: Attempt): string {
  return reporter.prefix
}
