// Tracks how far our numbered messages have got on the *link* (a live connection) to one device.
//
// A link that has failed, or on which the device does not acknowledge in time, is *stalled*. The
// outbox then uses the device's mailbox, until the device answers on the link again.

import { NEVER } from '../../core/base/units.ts'
import { MAIL_LINK_STALL_MS } from '../limits.ts'

type LinkState = 'closed' | 'working' | 'stalled'

export class LinkProgress {
  #state: LinkState = 'closed'
  #sentThrough = 0
  #stallAtMs = NEVER

  get state(): LinkState {
    return this.#state
  }

  /** The number of the last message that we have sent on this link. */
  get sentThrough(): number {
    return this.#sentThrough
  }

  /** When the link counts as stalled, unless the device acknowledges more by then. */
  get stallAtMs(): number {
    return this.#stallAtMs
  }

  onOpened(): void {
    this.#restartAs('working')
  }

  onClosed(): void {
    this.#restartAs('closed')
  }

  onSendFailed(): void {
    if (this.#state !== 'closed') {
      this.#restartAs('stalled')
    }
  }

  /** An answer over the link shows that it works again. */
  onAnswered(): void {
    if (this.#state === 'stalled') {
      this.#restartAs('working')
    }
  }

  onSent(lastNumber: number, nowMs: number): void {
    this.#sentThrough = lastNumber
    this.#stallAtMs = Math.min(this.#stallAtMs, nowMs + MAIL_LINK_STALL_MS)
  }

  /** The device has acknowledged more messages, up to this number. */
  onAcknowledged(lastNumber: number, nowMs: number): void {
    const awaitsMore = lastNumber < this.#sentThrough
    this.#stallAtMs = awaitsMore ? nowMs + MAIL_LINK_STALL_MS : NEVER
  }

  checkForStall(nowMs: number): void {
    if (this.#stallAtMs <= nowMs) {
      this.#state = 'stalled'
      this.#stallAtMs = NEVER
    }
  }

  /** Makes the unacknowledged messages count as unsent. */
  forgetSent(): void {
    this.#sentThrough = 0
  }

  #restartAs(state: LinkState): void {
    this.#state = state
    this.#sentThrough = 0
    this.#stallAtMs = NEVER
  }
}
