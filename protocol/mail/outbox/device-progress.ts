// Tracks how far a sequence has got at one of the recipient's devices and in its mailbox, and when
// to try again after a failure. We make one put to a mailbox at a time.

import { backoffMs, QUOTA_RETRY_MS } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { DeviceProgressRecord, Failure, PutOutcome } from './types.ts'

/** After this many failed puts in a row, we no longer expect the next one to succeed. */
const FAILING_PUTS_MIN = 3

/** How long a mailbox that has refused a message is left alone, unless there is new mail for it. */
const REFUSED_RETRY_MS = HOUR_MS

/** Further reports of the same gap are ignored for this long. */
const SAME_GAP_PAUSE_MS = 5 * MINUTE_MS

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

export class DeviceProgress {
  readonly id: PeerId
  acknowledgedThrough: number
  /** Zero if the mailbox counts as having none of our messages. */
  storedThrough: number
  /** Mailing the whole backlog is costly, so it takes a permit from a rate limit to begin. */
  needsPermit: boolean
  /** It becomes obsolete if we decide meanwhile to repeat earlier messages. */
  putInFlight: (Put & { isObsolete: boolean }) | undefined
  refusal: Refusal | undefined
  retryAtMs = 0
  /** The mailbox may have these messages, from a put to which we got no answer. */
  #maybeStoredThrough: number
  #repeatDateMs: number | undefined
  #failedPuts = 0
  /** The last gap that the device reported, and when we began to repeat the messages for it. */
  #lastGap: { readonly afterNumber: number; readonly atMs: number } | undefined

  constructor(record: DeviceProgressRecord, maybeStoredThrough = 0) {
    this.id = record.id
    this.acknowledgedThrough = record.acknowledgedThrough
    this.storedThrough = record.storedThrough
    this.needsPermit = record.storedThrough === 0
    this.#repeatDateMs = record.repeatDateMs
    this.#maybeStoredThrough = maybeStoredThrough
  }

  /** Returns the part of the state that survives a restart. */
  toRecord(): DeviceProgressRecord {
    const { id, acknowledgedThrough, storedThrough } = this
    return { id, acknowledgedThrough, storedThrough, repeatDateMs: this.#repeatDateMs }
  }

  /** The last message that the device or its mailbox is known to have. */
  get reachedThrough(): number {
    return Math.max(this.storedThrough, this.acknowledgedThrough)
  }

  /** The last message that is in the device's mailbox, or on its way there. */
  get mailedThrough(): number {
    return Math.max(this.storedThrough, this.putInFlight?.carriesThrough ?? 0)
  }

  /** The last message that the device may have, whether or not it has told us. */
  get maybeReachedThrough(): number {
    return Math.max(this.acknowledgedThrough, this.mailedThrough, this.#maybeStoredThrough)
  }

  /** Returns true if the device lacks this message, and is likely to get it soon. */
  isWorthWaitingFor(messageNumber: number): boolean {
    const isFailing = this.refusal !== undefined || this.#failedPuts >= FAILING_PUTS_MIN
    return messageNumber > this.reachedThrough && !isFailing
  }

  /**
   * Returns true if the mailbox has refused the message, and cannot have it from an earlier put.
   */
  isUndeliverable(messageNumber: number): boolean {
    const refusedThrough = this.refusal?.refusedThrough ?? 0
    const isRefused = messageNumber > this.reachedThrough && messageNumber <= refusedThrough

    return isRefused && messageNumber > this.#maybeStoredThrough
  }

  /** Returns the monotonic times at which something falls due. */
  listTimers(toMonotonic: (dateMs: number) => number): number[] {
    return [this.retryAtMs, toMonotonic(this.#repeatDateMs ?? NEVER)]
  }

  // ---- acknowledgements and repetitions ---------------------------------------------------------

  onAcknowledged(lastNumber: number): void {
    if (lastNumber <= this.acknowledgedThrough) {
      return
    }

    this.acknowledgedThrough = lastNumber
    this.retryIfRefused()

    // If the device has everything that is in its mailbox, nothing needs to be put there again.
    if (lastNumber >= this.storedThrough) {
      this.#repeatDateMs = undefined
    }
  }

  /**
   * Handles the device's report that a message is missing. The device repeats the report for every
   * later message that it gets, so we ignore further reports of the same gap for a while.
   */
  onGapReported(nowMs: number): void {
    const afterNumber = this.acknowledgedThrough
    const hasJustResent =
      this.#lastGap?.afterNumber === afterNumber && nowMs < this.#lastGap.atMs + SAME_GAP_PAUSE_MS

    if (!hasJustResent) {
      this.#lastGap = { afterNumber, atMs: nowMs }
      this.forgetStored()
    }
  }

  /** A mailbox keeps mail for a limited time, so a message that lives longer is sent again. */
  resendIfDue(dateMs: number): void {
    if (this.#repeatDateMs !== undefined && this.#repeatDateMs <= dateMs) {
      this.forgetStored()
    }
  }

  /** Makes the unacknowledged messages count as missing from the mailbox. */
  forgetStored(): void {
    this.storedThrough = 0
    this.#repeatDateMs = undefined
    this.needsPermit = true

    if (this.putInFlight !== undefined) {
      this.putInFlight.isObsolete = true
    }
  }

  // ---- puts -------------------------------------------------------------------------------------

  get hasLastPutFailed(): boolean {
    return this.#failedPuts > 0
  }

  isReadyForPut(nowMs: number): boolean {
    return this.putInFlight === undefined && this.retryAtMs <= nowMs
  }

  onPutStarted(put: Put): void {
    this.putInFlight = { ...put, isObsolete: false }
  }

  /** Records the outcome of a put. `newestNumber` is the newest message in the outbox by now. */
  onPutEnded(outcome: PutOutcome, newestNumber: number, nowMs: number, random: Random): void {
    const put = this.putInFlight
    this.putInFlight = undefined
    this.refusal = undefined

    switch (outcome.kind) {
      case 'stored':
        if (!put?.isObsolete) {
          this.storedThrough = outcome.through
          this.#repeatDateMs ??= outcome.repeatDateMs
        }
        break

      case 'refused':
        // The refusal also applies to the messages that were not part of this put.
        this.refusal = { failure: outcome.failure, refusedThrough: newestNumber }
        this.retryAtMs =
          nowMs + (outcome.failure.code === 'quota' ? QUOTA_RETRY_MS : REFUSED_RETRY_MS)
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

  /** Ends the long pause after a refusal, because the mailbox may have room again. */
  retryIfRefused(): void {
    if (this.refusal !== undefined) {
      this.retryAtMs = 0
    }
  }

  #backOff(retryAfterMs: number, nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failedPuts, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    const requestedByEdgeMs = Math.min(retryAfterMs, MAIL_RETRY_MAX_MS)
    this.retryAtMs = nowMs + Math.max(delayMs, requestedByEdgeMs)
  }
}
