// Schedules this device's enrolment in the user directory of one edge. An *attempt* is one try at
// that. All callers share the same attempt, unless it has failed or someone has discarded it.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { isWorthRetrying } from './enrolment-errors.ts'

const RETRY_MS = 1_000
const RETRY_MAX_MS = 60_000

export interface AttemptOptions {
  /** Asks the application for a new token, because the edge accepts only a recent one. */
  readonly withNewToken: boolean
}

interface EdgeEnrolmentOptions {
  /** Makes one attempt. */
  enrol(options: AttemptOptions): Promise<void>
  onBackgroundFailure(error: WaypostError): void
  /** Aborts when the client closes. */
  readonly signal: AbortSignal
}

export class EdgeEnrolment {
  readonly #options: EdgeEnrolmentOptions
  /** The attempt that is under way or has succeeded. */
  #attempt: Promise<void> | undefined
  #retryTimer: ReturnType<typeof setTimeout> | undefined

  constructor(options: EdgeEnrolmentOptions) {
    this.#options = options
    options.signal.addEventListener('abort', () => clearTimeout(this.#retryTimer))
  }

  /** True if an attempt is under way or has succeeded. */
  get hasAttempt(): boolean {
    return this.#attempt !== undefined
  }

  /** Makes the next caller ask the edge again. */
  discardAttempt(): void {
    this.#attempt = undefined
  }

  getOrStartAttempt(options: AttemptOptions): Promise<void> {
    if (this.#attempt !== undefined) {
      return this.#attempt
    }

    const attempt = this.#options.enrol(options)
    this.#attempt = attempt

    // The callers handle the error. If this attempt was discarded, its successor must stay.
    attempt.catch(() => {
      if (this.#attempt === attempt) {
        this.discardAttempt()
      }
    })

    return attempt
  }

  /** Follows the current attempt or starts one, and retries with backoff while that can help. */
  enrolInBackground(failures = 0): void {
    const { signal, onBackgroundFailure } = this.#options

    this.getOrStartAttempt({ withNewToken: failures > 0 }).catch((error) => {
      onBackgroundFailure(error)

      if (!signal.aborted && isWorthRetrying(error)) {
        const delayMs = backoffMs(failures, RETRY_MS, RETRY_MAX_MS)
        clearTimeout(this.#retryTimer)
        this.#retryTimer = setTimeout(() => this.enrolInBackground(failures + 1), delayMs)
      }
    })
  }
}
