// Tracks how far one of a recipient's devices has got in a *stream* (our numbered messages to that
// recipient at one priority). stream.ts reads this state to choose between the device's link and
// its mailbox.
//
// Both paths begin after the last acknowledged message, and the receiver drops what it gets twice.
// So either path can take over at any moment, without regard for what the other has in flight.
//
// A *link* is a live connection to the device, and a *put* is a request that stores messages in its
// mailbox. Progress is counted in message numbers, and `through` includes all earlier messages.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import type { Path } from '../envelope-content.ts'
import { MAIL_LINK_STALL_MS, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { DeviceCursor, Failure, PutOutcome } from './types.ts'

/** After this many failed puts, `send()` stops waiting for a device if another has the message. */
const AWAITED_FAILURES_MAX = 3
/** How long a mailbox that has refused a message is left alone, unless there is new mail for it. */
const REFUSED_RETRY_MS = HOUR_MS

interface PutInFlight {
  /** The last message in the request. */
  readonly through: number
  /** The stream's newest message when the request began. */
  readonly newest: number
  /** True if `rewind` has been called since, so that the answer must not advance the cursor. */
  isObsolete: boolean
}

export class DeviceProgress {
  /** The last messages that the mailbox has `stored`, and that the device has `acknowledged`. */
  readonly cursor: DeviceCursor

  // ---- the link
  /** A `stalled` link has failed or gone unanswered, so the mailbox is used instead. */
  link: 'none' | 'working' | 'stalled' = 'none'
  /** The last message that was handed to the link. */
  sentByLinkThrough = 0
  /** When the link counts as stalled, unless the device acknowledges more by then. */
  stallAtMs = NEVER
  /**
   * The last message that was transmitted without an answer. The device may have the messages up to
   * this one, so a later refusal must not make them fail.
   */
  unansweredThrough = 0

  // ---- the mailbox. stream.ts starts the puts, and updates these fields when it does.
  put: PutInFlight | undefined
  /** True if the next put must begin again with the first unacknowledged message. */
  mustStartOver: boolean
  /** The number of puts in a row that have failed. */
  failures = 0
  /** No put starts before this time. */
  retryAtMs = 0
  /** Set if the last put was refused. It applies to the messages up to `through`. */
  refusal: { readonly failure: Failure; readonly through: number } | undefined
  /** The last gap that the device reported, and when we began to repeat the messages for it. */
  #lastGap: { readonly after: number; readonly atMs: number } | undefined

  constructor(cursor: DeviceCursor) {
    this.cursor = cursor
    this.mustStartOver = cursor.stored === 0
  }

  /** The last message that the device or its mailbox has. */
  get reachedThrough(): number {
    return Math.max(this.cursor.stored, this.cursor.acknowledged)
  }

  get isFailing(): boolean {
    return this.refusal !== undefined || this.failures >= AWAITED_FAILURES_MAX
  }

  /** Returns true if the mailbox has refused the message, and it cannot arrive in another way. */
  refuses(number: number): boolean {
    const mayArrive = this.link === 'working' || number <= this.unansweredThrough
    const isRefused = number > this.reachedThrough && number <= (this.refusal?.through ?? 0)

    return isRefused && !mayArrive
  }

  resetLink(link: DeviceProgress['link']): void {
    this.link = link
    this.sentByLinkThrough = 0
    this.stallAtMs = NEVER
  }

  recordLinkSend(through: number, nowMs: number): void {
    this.sentByLinkThrough = through
    this.unansweredThrough = Math.max(this.unansweredThrough, through)
    this.stallAtMs = Math.min(this.stallAtMs, nowMs + MAIL_LINK_STALL_MS)
  }

  checkStall(nowMs: number): void {
    if (this.stallAtMs <= nowMs) {
      this.link = 'stalled'
      this.stallAtMs = NEVER
    }
  }

  acknowledge(through: number, via: Path, nowMs: number): void {
    // An answer over the link shows that it works again.
    if (via !== 'mailbox' && this.link === 'stalled') {
      this.resetLink('working')
    }

    if (through > this.cursor.acknowledged) {
      this.cursor.acknowledged = through

      // The device has everything that is in its mailbox, so nothing needs to be put there again.
      if (through >= this.cursor.stored) {
        this.cursor.repeatAtMs = undefined
      }

      const awaitsMore = through < this.sentByLinkThrough
      this.stallAtMs = awaitsMore ? nowMs + MAIL_LINK_STALL_MS : NEVER
      this.retryIfRefused()
    }
  }

  /**
   * Handles the device's report that messages after number `after` are missing, by sending the
   * unacknowledged ones again. The device repeats the report for every later message that it gets,
   * so we ignore further reports of the same gap for a while.
   */
  handleGap(after: number, nowMs: number): void {
    const hasJustResent =
      this.#lastGap?.after === after && nowMs < this.#lastGap.atMs + MAIL_RETRY_MAX_MS
    if (!hasJustResent) {
      this.#lastGap = { after, atMs: nowMs }
      this.rewind()
    }
  }

  /** Arranges for all unacknowledged messages to be sent again. */
  rewind(): void {
    this.cursor.stored = 0
    this.cursor.repeatAtMs = undefined
    this.mustStartOver = true
    this.sentByLinkThrough = 0

    if (this.put !== undefined) {
      this.put.isObsolete = true
    }
  }

  /** Ends the long pause after a refusal, because the mailbox may have room again. */
  retryIfRefused(): void {
    if (this.refusal !== undefined) {
      this.retryAtMs = 0
    }
  }

  /**
   * Records the outcome of a put, and decides when the next one may start. `newest` is the stream's
   * last message, up to which a refusal applies.
   */
  endPut(outcome: PutOutcome, newest: number, nowMs: number, random: Random): void {
    const isCurrent = this.put?.isObsolete === false

    // A request without an answer may still have stored its messages.
    if (outcome.kind === 'later' && !outcome.isCertainlyNotStored) {
      this.unansweredThrough = Math.max(this.unansweredThrough, this.put?.through ?? 0)
    }

    this.put = undefined
    this.refusal = undefined

    if (outcome.kind === 'stored') {
      this.failures = 0

      if (isCurrent) {
        this.cursor.stored = outcome.through
        this.cursor.repeatAtMs ??= outcome.repeatAtMs
      }

      return
    }

    // After a refusal we leave the mailbox alone for `REFUSED_RETRY_MS`, and after a temporary
    // failure we back off exponentially. If the put failed because the device list has changed, we
    // retry at once, unless the previous put has failed too.
    if (outcome.kind === 'refused') {
      this.refusal = { failure: outcome.failure, through: newest }
      this.retryAtMs = nowMs + REFUSED_RETRY_MS
    } else if (outcome.kind === 'later' || this.failures > 0) {
      const requestedMs = outcome.kind === 'later' ? outcome.retryAfterMs : 0
      const delayMs = backoffMs(this.failures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
      this.retryAtMs = nowMs + Math.max(delayMs, Math.min(requestedMs, MAIL_RETRY_MAX_MS))
    }

    this.failures += 1
  }
}
