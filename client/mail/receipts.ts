// Sends receipts to the senders of messages: at once over a link, or else with the next message to them, or after two seconds in an envelope of its own.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_RECEIPT_DELAY_MS, MAIL_RECEIPTS_MAX } from '../../protocol/mail/device-limits.ts'
import { encodeContent, type MailReceipt } from '../../protocol/mail/envelope-content.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

export interface ReceiptSender {
  /** Resolves when the peer has it. Returns undefined if no link reaches the peer. */
  sendByLink(to: PeerId, content: Uint8Array): Promise<unknown> | undefined
  /** Puts an envelope that has nothing but receipts into the peer's mailbox. */
  sendByMail(to: PeerId): void
}

export class Receipts {
  readonly #state: MailState
  readonly #sender: ReceiptSender
  readonly #timers = new Map<PeerId, ReturnType<typeof setTimeout>>()
  readonly #sending = new Set<PeerId>()
  #isClosed = false

  constructor(state: MailState, sender: ReceiptSender) {
    this.#state = state
    this.#sender = sender
  }

  /** Sends what earlier runs of the client left. */
  restore(): void {
    for (const peer of this.#state.peersWithReceipts) this.sendSoon(peer)
  }

  /** Sends receipts that were added while others were on their way. */
  sendRest(to: PeerId): void {
    if (this.#state.receiptsFor(to).length > 0) this.sendSoon(to)
  }

  sendSoon(to: PeerId): void {
    this.sendNow(to, false) // The peer may be holding its next message back until it has the receipt.
    this.#sendLater(to)
  }

  #sendLater(to: PeerId): void {
    if (this.#timers.has(to) || this.#isClosed) return
    const timer = setTimeout(() => {
      this.#timers.delete(to)
      this.sendNow(to, true)
    }, MAIL_RECEIPT_DELAY_MS)
    this.#timers.set(to, timer)
  }

  /** Sends over the link. Without a link the receipts are mailed, if `byMail` allows it and the peer gave us an access key. */
  sendNow(to: PeerId, byMail: boolean): void {
    const receipts = this.#state.receiptsFor(to).slice(0, MAIL_RECEIPTS_MAX)
    if (receipts.length === 0 || this.#sending.has(to) || this.#isClosed) return
    const sent = this.#sender.sendByLink(to, encodeContent({ receipts }))
    if (sent === undefined) {
      // A peer that never gave us an access key has no open mailbox, or wants no mail.
      if (byMail && this.#state.writersOf(to).length > 0) this.#sender.sendByMail(to)
      return
    }
    this.#sending.add(to)
    void sent
      .then(() => this.#remove(to, receipts))
      .finally(() => this.#sending.delete(to))
      .then(
        () => this.sendRest(to),
        () => this.#sendLater(to), // The link or the storage failed. The next attempt may use the mailbox.
      )
  }

  close(): void {
    this.#isClosed = true
    for (const timer of this.#timers.values()) clearTimeout(timer)
    this.#timers.clear()
  }

  #remove(to: PeerId, receipts: readonly MailReceipt[]): Promise<void> {
    return this.#state.inTurn(async () => {
      const changes: Changes = new Map()
      this.#state.removeReceipts(to, receipts, changes)
      await this.#state.storage.commit(changes)
    })
  }
}
