// Receives messages from the delivery hop and from the mailbox, and delivers each to the
// application once. The mailbox retains an envelope until the application has handled its message.
//
// The *delivery hop* is the last of the three peers on a private route. An *envelope* is an
// encrypted message or receipt. routes.ts passes in the envelopes from the delivery hop, and calls
// `syncMailbox` at a fixed rate to fetch those that are waiting in the mailbox.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import { type EnvelopeBody, openPrivateEnvelope } from '../../protocol/private/crypto/envelope.ts'
import { MAILBOX_DELETES_MAX } from '../../protocol/private/limits.ts'
import type { Via } from '../core/index.ts'
import type { RoutesContext } from './context.ts'
import { requestEdge } from './requests.ts'
import { messageKey, type SeenMessages } from './seen-messages.ts'

export interface InboxListener {
  /** Resolves when the application has finished with the message. */
  deliver(body: EnvelopeBody, via: Via): Promise<void>
  /** Confirms a message to its sender. It is called again for each copy that the sender resends. */
  sendReceipt(body: EnvelopeBody): void
  onReceipt(body: EnvelopeBody): void
}

interface MailboxPage {
  readonly envelopes: readonly { readonly id: string; readonly envelope: string }[]
  readonly cursor: string
}

/** What we know about our mailbox at one edge. */
interface MailboxState {
  /** The envelopes that we are done with, and that the next request deletes. */
  readonly deletableIds: string[]
  cursor?: string
  /** The key that senders need to write to the mailbox, as we last set it. */
  accessKey?: Uint8Array
}

/** No mailbox stores an envelope for this long, so an older envelope must be a replay. */
const AGE_MAX_MS = MAIL_TTL_MS + DAY_MS

export class Inbox {
  readonly #context: RoutesContext
  readonly #seen: SeenMessages
  readonly #listener: InboxListener
  /** The deliveries that the application has not finished yet, by `messageKey`. */
  readonly #deliveries = new Map<string, Promise<void>>()
  #mailbox: MailboxState = { deletableIds: [] }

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

  // ---- the mailbox ------------------------------------------------------------------------------

  /** Returns true once our mailbox at the edge accepts this access key. */
  isAccessKeySet(accessKey: Uint8Array): boolean {
    return this.#mailbox.accessKey !== undefined && equalBytes(accessKey, this.#mailbox.accessKey)
  }

  /** Called when the client switches to another edge, which has a separate mailbox. */
  onEdgeMoved(): void {
    this.#mailbox = { deletableIds: [] }
  }

  /**
   * Updates the mailbox's access key if it has changed, deletes handled envelopes, and fetches the
   * next page.
   */
  async syncMailbox(): Promise<void> {
    const { host, closed, ownAddress } = this.#context
    const { mailboxSalt, accessKey } = ownAddress

    // If the edge moves during the request, the answer must update only the old edge's state.
    const mailbox = this.#mailbox
    const request = {
      // The edge derives the id of our mailbox from this and our peer id.
      salt: toBase64url(mailboxSalt),
      accessKey: this.isAccessKeySet(accessKey) ? undefined : toBase64url(accessKey),
      cursor: mailbox.cursor,
      handled: mailbox.deletableIds.slice(0, MAILBOX_DELETES_MAX),
    }

    const page = await requestEdge<MailboxPage>(host, 'mailbox', closed, request)
    mailbox.accessKey = accessKey
    mailbox.cursor = page.cursor
    mailbox.deletableIds.splice(0, request.handled.length)

    for (const { id, envelope } of page.envelopes) {
      const body = await this.open(fromBase64url(envelope) ?? new Uint8Array())
      if (body === undefined) {
        mailbox.deletableIds.push(id)
        continue
      }

      // We do not wait for the application. After a failure, the envelope stays in the mailbox, so
      // the next session reads it again.
      this.receive(body, 'mailbox')
        .then(() => mailbox.deletableIds.push(id))
        .catch(host.report.failure('receiving an envelope'))
    }
  }
}
