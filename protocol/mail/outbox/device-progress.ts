// Tracks how far one of a recipient's devices has got with our numbered messages. A name that ends
// in `Through` is the number of the last message that it covers.

import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_RETRY_MAX_MS } from '../limits.ts'
import { MailboxProgress } from './mailbox-progress.ts'
import type { DeviceProgressRecord } from './types.ts'

export class DeviceProgress {
  readonly id: PeerId
  readonly mailbox: MailboxProgress
  #acknowledgedThrough: number
  /** The last gap that the device reported, and when we began to repeat the messages for it. */
  #lastGap: { readonly afterNumber: number; readonly atMs: number } | undefined

  constructor(record: DeviceProgressRecord, { maybeStoredThrough = 0 } = {}) {
    this.id = record.id
    this.mailbox = new MailboxProgress(record, maybeStoredThrough)
    this.#acknowledgedThrough = record.acknowledgedThrough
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
    return Math.max(this.reachedThrough, maybeStoredThrough, putInFlight?.carriesThrough ?? 0)
  }

  /** Returns true if the device lacks this message, and is likely to get it soon. */
  isWorthWaitingFor(messageNumber: number): boolean {
    return messageNumber > this.reachedThrough && !this.mailbox.isFailing
  }

  /**
   * Returns true if the mailbox has refused the message, and cannot have it from an earlier put.
   */
  isUndeliverable(messageNumber: number): boolean {
    const refusedThrough = this.mailbox.refusal?.refusedThrough ?? 0
    const isRefused = messageNumber > this.reachedThrough && messageNumber <= refusedThrough

    return isRefused && messageNumber > this.mailbox.maybeStoredThrough
  }

  onAcknowledged(lastNumber: number): void {
    if (lastNumber > this.#acknowledgedThrough) {
      this.#acknowledgedThrough = lastNumber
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
      this.mailbox.forgetStored()
    }
  }

  /** A mailbox keeps mail for a limited time, so a message that lives longer is sent again. */
  resendIfDue(dateMs: number): void {
    const { repeatDateMs } = this.mailbox
    if (repeatDateMs !== undefined && repeatDateMs <= dateMs) {
      this.mailbox.forgetStored()
    }
  }

  /** Returns the monotonic times at which something falls due. */
  listTimers(toMonotonic: (dateMs: number) => number): number[] {
    const { retryAtMs, repeatDateMs = NEVER } = this.mailbox
    return [retryAtMs, toMonotonic(repeatDateMs)]
  }
}
