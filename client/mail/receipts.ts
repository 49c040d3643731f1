// Sends receipts for received messages. They go over a link immediately if there is one. Without a
// link, they are included in the next message to that peer, or mailed on their own after two
// seconds.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeContent } from '../../protocol/mail/envelope-content.ts'
import { MAIL_RECEIPT_DELAY_MS, MAIL_RECEIPTS_MAX } from '../../protocol/mail/limits.ts'
import type { MailState } from './state.ts'

export interface ReceiptSender {
  /**
   * Resolves when the peer has received the content. Returns undefined if there is no link to the
   * peer.
   */
  sendByLink(to: PeerId, content: Uint8Array): Promise<unknown> | undefined
  /** Puts an envelope that contains only receipts into the peer's mailbox. */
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

  get isSendingByLink(): boolean {
    return this.#sending.size > 0
  }

  /** Sends the receipts left over from earlier runs. */
  restore(): void {
    for (const peer of this.#state.peersWithReceipts) this.sendSoon(peer)
  }

  /** Sends the receipts that were added while others were in flight. */
  sendRest(to: PeerId): void {
    if (this.#state.receiptsFor(to).length > 0) this.sendSoon(to)
  }

  sendSoon(to: PeerId): void {
    // The peer may be holding back its next message until it gets the receipt.
    this.sendNow(to, false)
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

  /**
   * Sends receipts over the link. Without a link, they are mailed if `byMail` is set and the peer
   * has given us an access key.
   */
  sendNow(to: PeerId, byMail: boolean): void {
    const receipts = this.#state.receiptsFor(to).slice(0, MAIL_RECEIPTS_MAX)
    if (receipts.length === 0 || this.#sending.has(to) || this.#isClosed) return
    const sent = this.#sender.sendByLink(to, encodeContent({ receipts }))
    if (sent === undefined) {
      // A peer that never gave us an access key has no open mailbox, or does not want to receive
      // mail.
      if (byMail && this.#state.devicesWithAccessKey(to).length > 0) this.#sender.sendByMail(to)
      return
    }
    this.#sending.add(to)
    void sent
      .then(() =>
        this.#state.update((changes) => this.#state.removeReceipts(to, receipts, changes)),
      )
      .finally(() => this.#sending.delete(to))
      .then(
        () => this.sendRest(to),
        // The link or the storage failed. The next attempt may use the mailbox.
        () => this.#sendLater(to),
      )
  }

  close(): void {
    this.#isClosed = true
    for (const timer of this.#timers.values()) clearTimeout(timer)
    this.#timers.clear()
  }
}
