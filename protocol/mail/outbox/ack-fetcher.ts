// A message may have been delivered while we were offline, with its acknowledgement still waiting
// in our mailbox. So before the outbox reports a message as expired, it has the host read that
// mailbox. This class allows one such request at a time, and backs off if they fail.

import { backoffMs } from '../../core/base/backoff.ts'
import { NEVER } from '../../core/base/units.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'

export class AckFetcher {
  #completeUntilMs = 0
  #request: { readonly beganAtMs: number } | undefined
  #failures = 0
  #retryAtMs = 0

  /** We have seen all acknowledgements that reached our mailbox before this date. */
  get completeUntilMs(): number {
    return this.#completeUntilMs
  }

  /** The earliest time at which the next request may begin. */
  get readyAtMs(): number {
    return this.#request === undefined ? this.#retryAtMs : NEVER
  }

  begin(dateMs: number): void {
    this.#request = { beganAtMs: dateMs }
  }

  end({ isComplete }: { readonly isComplete: boolean }, nowMs: number): void {
    if (isComplete) {
      this.#completeUntilMs = this.#request?.beganAtMs ?? 0
      this.#failures = 0
    } else {
      this.#failures += 1
    }

    this.#request = undefined
    this.#retryAtMs = nowMs + backoffMs(this.#failures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
  }

  /** Ends the backoff, and forgets the last result, because the clock may have been set back. */
  reset(): void {
    this.#retryAtMs = 0
    this.#completeUntilMs = 0
  }
}
