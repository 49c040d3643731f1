// Tracks how far our numbered messages have got in the mailbox of one device, and when to try again
// after a failure. They get there by *puts*, which are requests that we make one at a time.
//
// A name that ends in `Through` is the number of the last message that it covers.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { TakeResult } from '../../core/base/token-bucket.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { DeviceProgressRecord, Failure, PutOutcome } from './types.ts'

/** After this many failed puts in a row, we no longer expect the next one to succeed. */
const FAILING_PUTS_MIN = 3
/** How long a mailbox that has refused a message is left alone, unless there is new mail for it. */
const REFUSED_RETRY_MS = HOUR_MS

interface Put {
  /** The last message in the request. */
  readonly carriesThrough: number
  /** The newest message in the outbox when the request began. */
  readonly newestAtStart: number
}

interface Refusal {
  readonly failure: Failure
  readonly refusedThrough: number
}

export class MailboxProgress {
  /** Zero if the mailbox counts as having none of our messages. */
  #storedThrough: number
  /** The mailbox may have these messages, from a put to which we got no answer. */
  #maybeStoredThrough: number
  #repeatDateMs: number | undefined
  /** Mailing the whole backlog is costly, so it takes a permit from a rate limit to begin. */
  #needsPermit: boolean

  /** The put in flight. It becomes obsolete if we decide meanwhile to repeat earlier messages. */
  #put: (Put & { isObsolete: boolean }) | undefined
  #failedPuts = 0
  #retryAtMs = 0
  #refusal: Refusal | undefined

  constructor({ storedThrough, repeatDateMs }: DeviceProgressRecord, maybeStoredThrough: number) {
    this.#maybeStoredThrough = maybeStoredThrough
    this.#storedThrough = storedThrough
    this.#repeatDateMs = repeatDateMs
    this.#needsPermit = storedThrough === 0
  }

  get storedThrough(): number {
    return this.#storedThrough
  }

  get maybeStoredThrough(): number {
    return this.#maybeStoredThrough
  }

  /**
   * A mailbox keeps mail for a limited time. If a message lives longer than that, this is the
   * wall-clock time at which it must be put there again.
   */
  get repeatDateMs(): number | undefined {
    return this.#repeatDateMs
  }

  /** Makes the unacknowledged messages count as missing from the mailbox. */
  forgetStored(): void {
    this.#storedThrough = 0
    this.#repeatDateMs = undefined
    this.#needsPermit = true

    if (this.#put !== undefined) {
      this.#put.isObsolete = true
    }
  }

  /** The device has acknowledged more messages, up to this number. */
  onAcknowledged(lastNumber: number): void {
    // If the device has everything that is in its mailbox, nothing needs to be put there again.
    if (lastNumber >= this.#storedThrough) {
      this.#repeatDateMs = undefined
    }

    this.retryIfRefused()
  }

  // ---- puts -------------------------------------------------------------------------------------

  get needsPermit(): boolean {
    return this.#needsPermit
  }

  onPermitAnswer(permit: TakeResult, nowMs: number): void {
    if (permit.ok) {
      this.#needsPermit = false
    } else {
      this.#retryAtMs = nowMs + permit.retryAfterMs
    }
  }

  get putInFlight(): Put | undefined {
    return this.#put
  }

  isReadyForPut(nowMs: number): boolean {
    return this.#put === undefined && this.#retryAtMs <= nowMs
  }

  onPutStarted(put: Put): void {
    this.#put = { ...put, isObsolete: false }
  }

  /** Records the outcome of a put. `newestNumber` is the newest message in the outbox by now. */
  onPutEnded(outcome: PutOutcome, newestNumber: number, nowMs: number, random: Random): void {
    const put = this.#put
    this.#put = undefined
    this.#refusal = undefined

    switch (outcome.kind) {
      case 'stored':
        if (!put?.isObsolete) {
          this.#storedThrough = outcome.through
          this.#repeatDateMs ??= outcome.repeatDateMs
        }
        break

      case 'refused':
        // The refusal also applies to the messages that were not part of this put.
        this.markRefused({ failure: outcome.failure, refusedThrough: newestNumber })
        this.#retryAtMs = nowMs + REFUSED_RETRY_MS
        break

      case 'requestFailed':
        this.#maybeStoredThrough = Math.max(this.#maybeStoredThrough, put?.carriesThrough ?? 0)
        this.#backOff(outcome.retryAfterMs, nowMs, random)
        break

      case 'rateLimited':
        this.#backOff(outcome.retryAfterMs, nowMs, random)
        break

      case 'devicesChanged':
        // The outbox fetches the recipient's devices again before it retries. We add a delay only
        // if the previous put has failed too.
        if (this.hasLastPutFailed) {
          this.#backOff(0, nowMs, random)
        }
    }

    this.#failedPuts = outcome.kind === 'stored' ? 0 : this.#failedPuts + 1
  }

  // ---- failures ---------------------------------------------------------------------------------

  get hasLastPutFailed(): boolean {
    return this.#failedPuts > 0
  }

  get isFailing(): boolean {
    return this.#refusal !== undefined || this.#failedPuts >= FAILING_PUTS_MIN
  }

  get refusal(): Refusal | undefined {
    return this.#refusal
  }

  get retryAtMs(): number {
    return this.#retryAtMs
  }

  markRefused(refusal: Refusal): void {
    this.#refusal = refusal
  }

  endBackoff(): void {
    this.#retryAtMs = 0
  }

  /** Ends the long pause after a refusal, because the mailbox may have room again. */
  retryIfRefused(): void {
    if (this.#refusal !== undefined) {
      this.endBackoff()
    }
  }

  #backOff(retryAfterMs: number, nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failedPuts, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    const requestedByEdgeMs = Math.min(retryAfterMs, MAIL_RETRY_MAX_MS)
    this.#retryAtMs = nowMs + Math.max(delayMs, requestedByEdgeMs)
  }
}
