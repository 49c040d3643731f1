// What this isolate knows about clients' attempts to connect directly to each other. It collects
// their outcomes for its next report to the metrics service. In return, the service names the pairs
// of internet providers and NAT types between which such attempts rarely work.

import { ATTEMPT_REPORTS_MAX } from '../../protocol/core/webrtc/paths/limits.ts'
import { type Attempt, kindsByProvider } from '../../protocol/monitoring/attempts.ts'

/** Maximum number of attempts that wait for the next report. */
const BUFFERED_ATTEMPTS_MAX = 256

export class AttemptBuffer {
  readonly #unreported: Attempt[] = []
  #kindsToSkipByProvider = kindsByProvider([])

  /** Drops the attempt if the buffer is full, or has too many from the same address prefix. */
  add(attempt: Attempt): void {
    const prefix = reporterPrefix(attempt)
    const fromSamePrefix = this.#unreported.filter((other) => reporterPrefix(other) === prefix)

    const isFull = this.#unreported.length >= BUFFERED_ATTEMPTS_MAX
    if (!isFull && fromSamePrefix.length < ATTEMPT_REPORTS_MAX) {
      this.#unreported.push(attempt)
    }
  }

  /** Removes and returns the attempts that have not been reported yet. */
  take(): Attempt[] {
    return this.#unreported.splice(0)
  }

  /** Replaces the pairs that rarely work with those of the service's latest answer. */
  setPairsToSkip(pairs: readonly string[]): void {
    this.#kindsToSkipByProvider = kindsByProvider(pairs)
  }

  /** Returns the kinds of attempt that a client of this provider should not make. */
  kindsToSkip(provider: number): string[] {
    return [...(this.#kindsToSkipByProvider.get(provider) ?? [])]
  }
}

export const attemptBuffer = new AttemptBuffer()

function reporterPrefix({ ends: [reporter] }: Attempt): string {
  return reporter.prefix
}
