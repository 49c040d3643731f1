// A message may have been delivered while we were offline, with its acknowledgement still waiting
// in our mailbox. So the outbox reads that mailbox before it reports a message as expired. This
// class tells it when the next such request may begin, and how recent the last result is.
//
// Names that end in `DateMs` are wall-clock times. `nowMs` and `AtMs` are monotonic.

import { backoffMs } from '../../core/base/backoff.ts'
import { NEVER } from '../../core/base/units.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'

export class AckFetchSchedule {
  #completeUntilDateMs = 0
  #request: { beganDateMs: number } | undefined
  #failures = 0
  #pauseEndsAtMs = 0

  /** We have seen all acknowledgements that reached our mailbox before this date. */
  get completeUntilDateMs(): number {
    return this.#completeUntilDateMs
  }

  /** The earliest time at which `begin` may be called. Requests must not overlap. */
  get readyAtMs(): number {
    return this.#request === undefined ? this.#pauseEndsAtMs : NEVER
  }

  begin(dateMs: number): void {
    this.#request = { beganDateMs: dateMs }
  }

  /** A request is complete if it has read the mailbox to its end. */
  end({ isComplete }: { readonly isComplete: boolean }, nowMs: number): void {
    if (isComplete) {
      this.#completeUntilDateMs = this.#request?.beganDateMs ?? 0
      this.#failures = 0
    } else {
      this.#failures += 1
    }

    this.#request = undefined

    // Even a success is followed by a pause, of the base length. Each failure doubles it.
    const pauseMs = backoffMs(this.#failures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
    this.#pauseEndsAtMs = nowMs + pauseMs
  }

  /** Ends the pause, and forgets the last result, because the clock may have been set back. */
  reset(dateMs: number): void {
    this.#pauseEndsAtMs = 0
    this.#completeUntilDateMs = 0

    // A request that seems to have begun in the future must not vouch for that date.
    if (this.#request !== undefined && this.#request.beganDateMs > dateMs) {
      this.#request.beganDateMs = 0
    }
  }
}
