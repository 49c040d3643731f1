// Sends the messages that bypass the outbox, and go straight to one tab of a peer over a *link* (a
// live connection). It also makes their receipts: `delivered` when the peer has the message, and
// `handled` when one of its listeners is done with it.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { ChannelReceipt, RoutingInput } from '../../protocol/mail/routing.ts'
import type { Endpoint } from '../core/index.ts'
import type { RoutedMessage, RouterPort } from '../core/internals.ts'
import type { ReceiptEvents } from './receipt-events.ts'
import type { OutgoingMail, UnaddressedMail } from './tab-messages.ts'

/** How many messages can wait for their `handled` receipt. */
const AWAITED_RECEIPTS_MAX = 4_096

interface AwaitedReceipt {
  readonly delivered: ChannelReceipt
  /** Resolves after the `delivered` receipt, which must come before `handled`. */
  readonly sending: Promise<unknown>
}

export class LinkSends {
  readonly #channels: RouterPort
  readonly #receiptEvents: ReceiptEvents
  readonly #onResult: (result: RoutingInput<Endpoint>) => void
  readonly #awaitedReceipts = new BoundedMap<string, AwaitedReceipt>(AWAITED_RECEIPTS_MAX)

  /** `onResult` gets either `sent` or `linkFailed` for each message. */
  constructor(
    channels: RouterPort,
    receiptEvents: ReceiptEvents,
    onResult: (result: RoutingInput<Endpoint>) => void,
  ) {
    this.#channels = channels
    this.#receiptEvents = receiptEvents
    this.#onResult = onResult
  }

  send(
    endpoint: Endpoint,
    mail: OutgoingMail | UnaddressedMail,
    options: RoutedMessage['options'],
  ) {
    const { id, to, channel, data, ttlMs } = mail
    const userId = endpoint.access?.userId
    const delivered = { id, to, userId, channel, state: 'delivered' } as const

    // The link keeps trying for the message's whole lifetime, even after `send()` has timed out.
    const sending = this.#channels
      .sendByLink(endpoint, data, { ...options, timeoutMs: ttlMs })
      .then(
        (via) => {
          this.#onResult({ kind: 'sent', id, via })
          this.#receiptEvents.enqueue(delivered)
        },
        (error: WaypostError) => {
          this.#awaitedReceipts.delete(id)
          this.#onResult({ kind: 'linkFailed', id, error })
        },
      )

    this.#awaitedReceipts.set(id, { delivered, sending })
  }

  /** Called when a peer says that it has handled a message. Only the recipient's word counts. */
  onHandled(peer: PeerId, id: string): void {
    const awaited = this.#awaitedReceipts.get(id)
    if (awaited?.delivered.to !== peer) {
      return
    }

    const { delivered, sending } = awaited
    this.#awaitedReceipts.delete(id)
    void sending.then(() => this.#receiptEvents.enqueue({ ...delivered, state: 'handled' }))
  }
}
