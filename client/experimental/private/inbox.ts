// Opens the *envelopes* that reach this user over private routes. Each holds an encrypted message
// or a receipt. A sender repeats a message until it gets our receipt, and this file makes sure that
// the application gets it only once.
//
// routes.ts passes in the envelopes that arrive while we are online, and mailbox-reader.ts those
// that have waited in our mailbox.

import { DAY_MS } from '../../../protocol/core/base/units.ts'
import {
  type EnvelopeBody,
  openPrivateEnvelope,
} from '../../../protocol/experimental/private/crypto/envelope.ts'
import { MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import type { Via } from '../../host/index.ts'
import type { RoutesContext } from './context.ts'
import { messageKey, type SeenMessages } from './seen-messages.ts'

export interface InboxListener {
  /** Resolves when the application has finished with the message. */
  deliver(body: EnvelopeBody, via: Via): Promise<void>
  /** Confirms a message to its sender. It is called again for each copy that the sender resends. */
  sendReceipt(body: EnvelopeBody): void
  onReceipt(body: EnvelopeBody): void
}

/** No mailbox stores an envelope for this long, so an older envelope must be a replay. */
const AGE_MAX_MS = MAIL_TTL_MS + DAY_MS

export class PrivateInbox {
  readonly #context: RoutesContext
  readonly #seen: SeenMessages
  readonly #listener: InboxListener
  /** The deliveries that the application has not finished yet, by `messageKey`. */
  readonly #deliveries = new Map<string, Promise<void>>()

  constructor(context: RoutesContext, seen: SeenMessages, listener: InboxListener) {
    this.#context = context
    this.#seen = seen
    this.#listener = listener
  }

  /** Decrypts and verifies an envelope. If that fails, it counts a drop and returns undefined. */
  async open(envelope: Uint8Array): Promise<EnvelopeBody | undefined> {
    const { host, ownAddress } = this.#context
    const body = await openPrivateEnvelope(host.suite, host.self.id, ownAddress.keyPairs, envelope)
    if (body === undefined) {
      host.report.dropped('unopened')
    }

    return body
  }

  /** Resolves once we are done with the envelope, so that it may be deleted from the mailbox. */
  async receive(body: EnvelopeBody, via: Via): Promise<void> {
    const { host, clock, closed, addressBook } = this.#context
    closed.throwIfAborted()

    // A loop is an envelope that a user sends to itself to test its route. The loops that we are
    // waiting for never get here, because routes.ts handles them.
    if (body.kind === 'loop') {
      return host.report.dropped('unexpected')
    }

    if (host.peers.isBlocked(body.from.id)) {
      return host.report.dropped('unwanted')
    }

    if (Math.abs(clock.time.nowMs() - body.sentAtMs) > AGE_MAX_MS) {
      return host.report.dropped('stale')
    }

    // Each envelope carries its sender's address, which we need in order to answer.
    addressBook.remember(body.from)

    if (body.kind === 'receipt') {
      this.#listener.onReceipt(body)
    } else {
      await this.#receiveMessage(body, via)
    }
  }

  /**
   * Only the first copy of a message reaches the application. A later copy waits for that delivery,
   * or we might delete the message from the mailbox before it has been handled.
   */
  async #receiveMessage(body: EnvelopeBody, via: Via): Promise<void> {
    const key = messageKey(body)
    const copy = this.#seen.add(key, body.sentAtMs)

    // A replay gets no receipt, because the hop that replayed it could watch where receipts go.
    if (copy === 'replayed') {
      this.#context.host.report.dropped('replayed')
      return this.#deliveries.get(key)
    }

    this.#listener.sendReceipt(body)

    if (copy === 'first') {
      this.#deliveries.set(key, this.#listener.deliver(body, via))
    }

    await this.#deliveries.get(key)
    await this.#seen.persist(key)
    this.#deliveries.delete(key)
  }
}
