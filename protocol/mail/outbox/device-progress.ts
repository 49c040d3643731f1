// Tracks how far one of a recipient's devices has got with our numbered messages, and when to try
// again after a failure. A field that ends in `Through` covers all messages up to that number.
//
// Messages take the device's *link* (a live connection) while that works. Otherwise they go into
// its mailbox, with one request (a *put*) at a time. Both paths begin after the last acknowledged
// message, and the receiver drops duplicates, so either path can take over at any moment.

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

/** A `stalled` link has failed or gone unanswered, so the mailbox is used instead. */
type LinkState = 'none' | 'working' | 'stalled'

interface Put {
  /** The last message in the request. */
  readonly through: number
  /** The newest message in the outbox when the request began. */
  readonly newestNumber: number
}

export class DeviceProgress {
  readonly #cursor: DeviceCursor
  /** The device may have these messages, although neither it nor its mailbox has said so. */
  #unansweredThrough: number
  /** The last gap that the device reported, and when we began to repeat the messages for it. */
  #lastGap: { readonly after: number; readonly atMs: number } | undefined

  #link: LinkState = 'none'
  #sentByLinkThrough = 0
  /** When the link counts as stalled, unless the device acknowledges more by then. */
  #stallAtMs = NEVER

  /** The put in flight. If we rewind meanwhile, its answer must not advance the cursor. */
  #put: (Put & { wasRewound: boolean }) | undefined
  #mustStartOver: boolean
  #failedPuts = 0
  #retryAtMs = 0
  #refusal: { readonly failure: Failure; readonly through: number } | undefined

  constructor(cursor: DeviceCursor, { unansweredThrough = 0 } = {}) {
    this.#cursor = cursor
    this.#unansweredThrough = unansweredThrough
    this.#mustStartOver = cursor.stored === 0
  }

  get cursor(): Readonly<DeviceCursor> {
    return this.#cursor
  }

  /** The last message that the device or its mailbox has. */
  get reachedThrough(): number {
    return Math.max(this.#cursor.stored, this.#cursor.acknowledged)
  }

  /** Returns true if the device lacks this message, and is likely to get it soon. */
  isAwaitedFor(number: number): boolean {
    const isFailing = this.#refusal !== undefined || this.#failedPuts >= AWAITED_FAILURES_MAX
    return this.reachedThrough < number && !isFailing
  }

  /** Returns true if the mailbox has refused the message, and it cannot arrive in another way. */
  refuses(number: number): boolean {
    const mayArrive = this.#link === 'working' || number <= this.#unansweredThrough
    const isRefused = number > this.reachedThrough && number <= (this.#refusal?.through ?? 0)

    return isRefused && !mayArrive
  }

  /** Returns the times at which something falls due. `toOwnTime` converts a date. */
  listTimers(toOwnTime: (dateMs: number) => number): number[] {
    return [this.#stallAtMs, this.#retryAtMs, toOwnTime(this.#cursor.repeatAtMs ?? NEVER)]
  }

  checkTimers(nowMs: number, dateMs: number): void {
    // The mailbox has dropped a message that has not expired yet.
    if ((this.#cursor.repeatAtMs ?? NEVER) <= dateMs) {
      this.rewind()
    }

    if (this.#stallAtMs <= nowMs) {
      this.#link = 'stalled'
      this.#stallAtMs = NEVER
    }
  }

  // ---- acknowledgements -------------------------------------------------------------------------

  acknowledge(through: number, via: Path, nowMs: number): void {
    // An answer over the link shows that it works again.
    if (via !== 'mailbox' && this.#link === 'stalled') {
      this.resetLink('working')
    }

    if (through <= this.#cursor.acknowledged) {
      return
    }

    this.#cursor.acknowledged = through

    // The device has everything that is in its mailbox, so nothing needs to be put there again.
    if (through >= this.#cursor.stored) {
      this.#cursor.repeatAtMs = undefined
    }

    const awaitsMore = through < this.#sentByLinkThrough
    this.#stallAtMs = awaitsMore ? nowMs + MAIL_LINK_STALL_MS : NEVER
    this.retryIfRefused()
  }

  /**
   * Handles the device's report that a message is missing. The device repeats the report for every
   * later message that it gets, so we ignore further reports of the same gap for a while.
   */
  handleGap(nowMs: number): void {
    const after = this.#cursor.acknowledged
    const hasJustResent =
      this.#lastGap?.after === after && nowMs < this.#lastGap.atMs + MAIL_RETRY_MAX_MS

    if (!hasJustResent) {
      this.#lastGap = { after, atMs: nowMs }
      this.rewind()
    }
  }

  /** Arranges for all unacknowledged messages to be sent again. */
  rewind(): void {
    this.#cursor.stored = 0
    this.#cursor.repeatAtMs = undefined
    this.#mustStartOver = true
    this.#sentByLinkThrough = 0

    if (this.#put !== undefined) {
      this.#put.wasRewound = true
    }
  }

  // ---- the link ---------------------------------------------------------------------------------

  get link(): LinkState {
    return this.#link
  }

  get sentByLinkThrough(): number {
    return this.#sentByLinkThrough
  }

  resetLink(link: LinkState): void {
    this.#link = link
    this.#sentByLinkThrough = 0
    this.#stallAtMs = NEVER
  }

  recordLinkSend(through: number, nowMs: number): void {
    this.#sentByLinkThrough = through
    this.#unansweredThrough = Math.max(this.#unansweredThrough, through)
    this.#stallAtMs = Math.min(this.#stallAtMs, nowMs + MAIL_LINK_STALL_MS)
  }

  // ---- the mailbox ------------------------------------------------------------------------------

  get putInFlight(): Put | undefined {
    return this.#put
  }

  /** The last message that is in the mailbox, or on its way there. */
  get mailedThrough(): number {
    return Math.max(this.#cursor.stored, this.#put?.through ?? 0)
  }

  get hasLastPutFailed(): boolean {
    return this.#failedPuts > 0
  }

  /** Why the last put was refused, if it was. */
  get refusal(): Failure | undefined {
    return this.#refusal?.failure
  }

  /** True if the next put begins with the first unacknowledged message, until `startOver`. */
  get mustStartOver(): boolean {
    return this.#mustStartOver
  }

  startOver(): void {
    this.#mustStartOver = false
  }

  isReadyForPut(nowMs: number): boolean {
    return this.#put === undefined && this.#retryAtMs <= nowMs
  }

  pauseUntil(atMs: number): void {
    this.#retryAtMs = atMs
  }

  retryNow(): void {
    this.#retryAtMs = 0
  }

  /** Ends the long pause after a refusal, because the mailbox may have room again. */
  retryIfRefused(): void {
    if (this.#refusal !== undefined) {
      this.retryNow()
    }
  }

  /** Records that the messages up to `through` cannot be put into the mailbox. */
  recordRefusal(failure: Failure, through: number): void {
    this.#refusal = { failure, through }
  }

  beginPut(put: Put): void {
    this.#put = { ...put, wasRewound: false }
  }

  /** Records how the put has ended. A refusal applies to all messages up to `newestNumber`. */
  endPut(outcome: PutOutcome, newestNumber: number, nowMs: number, random: Random): void {
    const put = this.#put
    this.#put = undefined
    this.#refusal = undefined

    switch (outcome.kind) {
      case 'stored':
        if (!put?.wasRewound) {
          this.#cursor.stored = outcome.through
          this.#cursor.repeatAtMs ??= outcome.repeatAtMs
        }
        break

      case 'refused':
        this.recordRefusal(outcome.failure, newestNumber)
        this.pauseUntil(nowMs + REFUSED_RETRY_MS)
        break

      case 'requestFailed':
        this.#unansweredThrough = Math.max(this.#unansweredThrough, put?.through ?? 0)
        this.#backOff(outcome.retryAfterMs, nowMs, random)
        break

      case 'rateLimited':
        this.#backOff(outcome.retryAfterMs, nowMs, random)
        break

      case 'devicesChanged':
        // The first time, we retry as soon as we have the new list.
        if (this.hasLastPutFailed) {
          this.#backOff(0, nowMs, random)
        }
    }

    this.#failedPuts = outcome.kind === 'stored' ? 0 : this.#failedPuts + 1
  }

  #backOff(requestedMs: number, nowMs: number, random: Random): void {
    const delayMs = backoffMs(this.#failedPuts, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS, random)
    this.pauseUntil(nowMs + Math.max(delayMs, Math.min(requestedMs, MAIL_RETRY_MAX_MS)))
  }
}
