// Receives messages from the delivery hop and from the mailbox, and delivers each to the
// application once. The mailbox retains an envelope until the application has handled its message.
//
// The *delivery hop* is the last of the three peers on a private route. An *envelope* is an
// encrypted message or receipt. routes.ts passes in the envelopes from the delivery hop, and calls
// `syncMailbox` at a fixed rate to fetch those that are waiting in the mailbox.

import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import { type EnvelopeBody, openPrivateEnvelope } from '../../protocol/private/crypto/envelope.ts'
import { MAILBOX_DELETES_MAX } from '../../protocol/private/limits.ts'
import type { FeatureHost, Via } from '../core/index.ts'
import type { RoutesContext } from './context.ts'
import { requestEdge } from './requests.ts'

export interface InboxListener {
  /** Returns a promise if the application handles the message asynchronously. */
  deliver(body: EnvelopeBody, via: Via): Promise<unknown> | undefined
  /** Confirms a message to its sender. It is called again for each copy that the sender resends. */
  sendReceipt(body: EnvelopeBody): void
  onReceipt(body: EnvelopeBody): void
}

/** When the latest copy of each message was sent, keyed by sender and message id. */
export type ReceivedMessages = Map<string, number>

interface MailboxPage {
  readonly envelopes: readonly { readonly id: string; readonly envelope: string }[]
  readonly cursor: string
}

const RECEIVED_PREFIX = 'seen/'
/**
 * Maximum number of message ids that are remembered. Once an id is evicted, a hop that saved the
 * envelope could replay it.
 */
const RECEIVED_MAX = 4_096
/** No mailbox stores an envelope for this long, so an older envelope must be a replay. */
const AGE_MAX_MS = MAIL_TTL_MS + DAY_MS

export class Inbox {
  readonly #context: RoutesContext
  readonly #received: ReceivedMessages
  readonly #listener: InboxListener
  /** The deliveries that the application has not finished yet, keyed like `#received`. */
  readonly #deliveries = new Map<string, Promise<unknown>>()
  /** The envelopes that we are done with, and that the next request deletes from the mailbox. */
  readonly #deletableIds: string[] = []
  #cursor: string | undefined
  /** The key that senders need to write to our mailbox, as we last set it at the edge. */
  #accessKey: Uint8Array | undefined

  constructor(context: RoutesContext, received: ReceivedMessages, listener: InboxListener) {
    this.#context = context
    this.#received = received
    this.#listener = listener
  }

  static async restore({ storage }: FeatureHost): Promise<ReceivedMessages> {
    const stored = await storage.list(RECEIVED_PREFIX)
    const entries = stored.map(([key, bytes]) => ({ key, sentAtMs: new Reader(bytes).u64() }))

    // The oldest ids come first, because they are evicted first.
    entries.sort((a, b) => a.sentAtMs - b.sentAtMs)
    return new Map(entries.map(({ key, sentAtMs }) => [key, sentAtMs]))
  }

  /** Returns true once our mailbox at the edge accepts this access key. */
  isAccessKeySet(accessKey: Uint8Array): boolean {
    return accessKey === this.#accessKey
  }

  /** Decrypts and verifies an envelope. If that fails, it counts a drop and returns undefined. */
  async open(envelope: Uint8Array): Promise<EnvelopeBody | undefined> {
    const { suite, self } = this.#context.host
    const { dropped } = this.#context.host.report
    const body = await openPrivateEnvelope(suite, self.id, this.#context.book.prekeys, envelope)
    if (body === undefined) {
      dropped('unopened')
    }

    return body
  }

  /**
   * Resolves once the application has handled the message, and we have stored its id to prevent a
   * second delivery.
   */
  async receive(body: EnvelopeBody, via: Via): Promise<unknown> {
    const { host, clock, closed } = this.#context
    closed.throwIfAborted()

    // A *loop* is an envelope that a user sends to itself to test its route. The loops that we are
    // waiting for never get here, because routes.ts handles them.
    if (body.kind === 'loop') {
      return host.report.dropped('unexpected')
    }

    if (host.peers.isBlocked(body.from.id)) {
      return host.report.dropped('stranger')
    }

    if (Math.abs(clock.time.nowMs() - body.sentAtMs) > AGE_MAX_MS) {
      return host.report.dropped('stale')
    }

    // Add the sender to the address book, so that we can answer.
    this.#context.book.remember(body.from)

    if (body.kind === 'receipt') {
      return this.#listener.onReceipt(body)
    }

    const key = `${RECEIVED_PREFIX}${body.from.id}.${toBase64url(body.id)}`
    const lastSentAtMs = this.#received.get(key)

    // Do not send a receipt for a replayed envelope, because the hop that replayed it could watch
    // where the receipts go.
    const isReplay = lastSentAtMs !== undefined && lastSentAtMs >= body.sentAtMs
    if (isReplay) {
      host.report.dropped('replayed')
    } else {
      // A later copy means that the sender has missed our receipt. It gets another one, but only
      // the first copy reaches the application.
      this.#received.set(key, body.sentAtMs)
      this.#listener.sendReceipt(body)

      if (lastSentAtMs === undefined) {
        this.#deliveries.set(key, this.#deliver(key, body, via))
      }
    }

    return this.#deliveries.get(key)
  }

  async #deliver(key: string, body: EnvelopeBody, via: Via): Promise<void> {
    await this.#listener.deliver(body, via)

    const changes = new Map<string, Uint8Array | undefined>()
    changes.set(key, new Writer().u64(body.sentAtMs).done())

    const [oldest] = this.#received.keys()
    if (this.#received.size > RECEIVED_MAX && oldest !== undefined) {
      this.#received.delete(oldest)
      changes.set(oldest, undefined)
    }

    await this.#context.host.storage.commit(changes)
    this.#deliveries.delete(key)
  }

  /**
   * Updates the mailbox's access key if it has changed, deletes handled envelopes, and fetches the
   * next page.
   */
  async syncMailbox(): Promise<void> {
    const { host, closed } = this.#context
    const { salt, accessKey } = this.#context.book.state
    const handled = this.#deletableIds.slice(0, MAILBOX_DELETES_MAX)
    const newKey = this.isAccessKeySet(accessKey) ? undefined : toBase64url(accessKey)
    const request = { salt: toBase64url(salt), accessKey: newKey, cursor: this.#cursor, handled }

    const page = await requestEdge<MailboxPage>(host, 'mailbox', closed, request)
    this.#accessKey = accessKey
    this.#cursor = page.cursor
    this.#deletableIds.splice(0, handled.length)

    for (const { id, envelope } of page.envelopes) {
      const body = await this.open(fromBase64url(envelope) ?? new Uint8Array())

      // We do not wait for the application. An envelope that cannot be opened is deleted too.
      const receiving = body && this.receive(body, 'mailbox')
      Promise.resolve(receiving).then(
        () => this.#deletableIds.push(id),
        // The envelope stays in the mailbox, so the next session reads it again.
        host.report.failure('receiving an envelope'),
      )
    }
  }

  /** Called when the client switches to another edge, which has a separate mailbox. */
  onEdgeMoved(): void {
    this.#accessKey = undefined
    this.#cursor = undefined
  }
}
