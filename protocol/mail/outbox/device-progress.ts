// Tracks how far one of a recipient's devices has got with our numbered messages. A name that ends
// in `Through` is the number of the last message that it covers.
//
// Messages take the device's *link* (a live connection) while that works, and otherwise go into its
// mailbox. The receiver drops duplicates, so either path can take over at any moment.

import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_RETRY_MAX_MS } from '../limits.ts'
import type { Path } from '../path.ts'
import { LinkProgress } from './link-progress.ts'
import { MailboxProgress } from './mailbox-progress.ts'
import type { DeviceProgressRecord } from './types.ts'

export class DeviceProgress {
  readonly id: PeerId
  readonly link = new LinkProgress()
  readonly mailbox: MailboxProgress
  #acknowledgedThrough: number
  /** The device may have got these messages over a link, or before we were restarted. */
  #maybeReceivedThrough: number
  /** The last gap that the device reported, and when we began to repeat the messages for it. */
  #lastGap: { readonly afterNumber: number; readonly atMs: number } | undefined

  constructor(record: DeviceProgressRecord, { maybeReceivedThrough = 0 } = {}) {
    this.id = record.id
    this.mailbox = new MailboxProgress(record)
    this.#acknowledgedThrough = record.acknowledgedThrough
    this.#maybeReceivedThrough = maybeReceivedThrough
  }

  /** Returns the part of the state that survives a restart. */
  toRecord(): DeviceProgressRecord {
    const { storedThrough, repeatDateMs } = this.mailbox
    return {
      id: this.id,
      acknowledgedThrough: this.#acknowledgedThrough,
      storedThrough,
      repeatDateMs,
    }
  }

  get acknowledgedThrough(): number {
    return this.#acknowledgedThrough
  }

  /** The last message that the device or its mailbox is known to have. */
  get reachedThrough(): number {
    return Math.max(this.mailbox.storedThrough, this.#acknowledgedThrough)
  }

  /** The last message that the device may have, whether or not it has told us. */
  get maybeReachedThrough(): number {
    const { maybeStoredThrough, putInFlight } = this.mailbox
    const maybeMailedThrough = Math.max(maybeStoredThrough, putInFlight?.carriesThrough ?? 0)
    return Math.max(this.reachedThrough, this.#maybeReceivedThrough, maybeMailedThrough)
  }

  /** Returns true if the device lacks this message, and is likely to get it soon. */
  isWorthWaitingFor(messageNumber: number): boolean {
    return messageNumber > this.reachedThrough && !this.mailbox.isFailing
  }

  /** Returns true if the mailbox has refused the message, and it cannot arrive in another way. */
  isUndeliverable(messageNumber: number): boolean {
    const refusedThrough = this.mailbox.refusal?.refusedThrough ?? 0
    const isRefused = messageNumber > this.reachedThrough && messageNumber <= refusedThrough

    const mayStillArrive =
      this.link.state === 'working' ||
      messageNumber <= this.#maybeReceivedThrough ||
      messageNumber <= this.mailbox.maybeStoredThrough

    return isRefused && !mayStillArrive
  }

  onSentByLink(lastNumber: number, nowMs: number): void {
    this.link.onSent(lastNumber, nowMs)
    this.#maybeReceivedThrough = Math.max(this.#maybeReceivedThrough, lastNumber)
  }

  onAcknowledged(lastNumber: number, via: Path, nowMs: number): void {
    if (via !== 'mailbox') {
      this.link.onAnswered()
    }

    if (lastNumber > this.#acknowledgedThrough) {
      this.#acknowledgedThrough = lastNumber
      this.link.onAcknowledged(lastNumber, nowMs)
      this.mailbox.onAcknowledged(lastNumber)
    }
  }

  /**
   * Handles the device's report that a message is missing. The device repeats the report for every
   * later message that it gets, so we ignore further reports of the same gap for a while.
   */
  onGapReported(nowMs: number): void {
    const afterNumber = this.#acknowledgedThrough
    const hasJustResent =
      this.#lastGap?.afterNumber === afterNumber && nowMs < this.#lastGap.atMs + MAIL_RETRY_MAX_MS

    if (!hasJustResent) {
      this.#lastGap = { afterNumber, atMs: nowMs }
      this.resendUnacknowledged()
    }
  }

  resendUnacknowledged(): void {
    this.link.forgetSent()
    this.mailbox.forgetStored()
  }

  /** `nowMs` is monotonic, and `dateMs` is the same moment as a wall-clock time. */
  checkTimers(nowMs: number, dateMs: number): void {
    // A mailbox keeps mail for a limited time, so a message that lives longer is sent again.
    const { repeatDateMs } = this.mailbox
    if (repeatDateMs !== undefined && repeatDateMs <= dateMs) {
      this.resendUnacknowledged()
    }

    this.link.checkForStall(nowMs)
  }

  /** Returns the monotonic times at which something falls due. */
  listTimers(toMonotonic: (dateMs: number) => number): number[] {
    const { retryAtMs, repeatDateMs = NEVER } = this.mailbox
    return [this.link.stallAtMs, retryAtMs, toMonotonic(repeatDateMs)]
  }
}
