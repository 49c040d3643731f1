// Connects mail to the client's channels. The core passes every reliable message for a peer to this router, and shows it every such
// message that arrives over a link, because the same message may also come through the mailbox.
//
// The router is in place as soon as `connect()` resolves, while the rest of mail is still loading. So it also enforces `timeoutMs`.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type FeatureHost,
  type Handling,
  type LinkedMessage,
  type MailReceipt,
  type MessageLink,
  type MessageRouter,
  nowMs,
  type Receipt,
  type RoutedMessage,
  setAlarm,
  UNACKNOWLEDGED,
  type Via,
} from '../core/index.ts'

export interface OutgoingMessage {
  readonly to: PeerId
  /** The message has one id on every way that it takes, so the peer receives it once. */
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly priority: Priority
  /** Undefined: the default lifetime. */
  readonly ttlMs: number | undefined
  readonly signal: AbortSignal | undefined
  /** Undefined if no link leads to the peer. */
  readonly link: MessageLink | undefined
}

export interface ReceivedMessage {
  readonly from: PeerId
  readonly id: string
  readonly data: Uint8Array
  readonly via: Via
}

/** The part of mail that loads on demand. */
export interface AwayHandler {
  /** Number of undelivered messages that this client took over from other tabs or from earlier runs. */
  readonly inherited: number
  /** Called for every message, because any link may fail. Resolves when the peer, or its mailbox, has the message. */
  send(message: OutgoingMessage): Promise<Receipt>
  /**
   * Returns false if the message has been received before. Called for messages that a link brought. A new message whose id begins with
   * an odd byte is passed on to the other tabs of the identity. `handled` settles like the result of `MessageOutlet.deliver`.
   */
  isNew(from: PeerId, id: Uint8Array, data: Uint8Array, via: Via, handled: Promise<boolean>): Promise<boolean>
  /** The peer has left, and its link delivers nothing for now. */
  peerLeft(peer: PeerId): void
}

/** How mail reaches the application. */
export interface MessageOutlet {
  /** Gives the application a message. Resolves to true when a listener has handled it, and to false if the client refuses it. */
  deliver(message: ReceivedMessage): Promise<boolean>
  /** Resolves to true if any tab of the identity has blocked the peer. */
  isBlocked(peer: PeerId): Promise<boolean>
  /** Tells the application what became of a message that it sent. */
  report(receipt: MailReceipt): void
}

const routers = new WeakMap<FeatureHost, ChannelRouter>()

/** Returns the router of this client. The first call installs it. */
export function routerOf(host: FeatureHost): ChannelRouter {
  const messageRouter = routers.get(host) ?? new ChannelRouter(host)
  routers.set(host, messageRouter)
  host.extend({ messageRouter })
  return messageRouter
}

class ChannelRouter implements MessageRouter {
  /** Why mail did not open the last time that it was tried. */
  problem: unknown
  readonly #host: FeatureHost
  #mail: AwayHandler | undefined
  /** By message id, the channel of each message that went to a mailbox. Receipts for messages of an earlier page go to all channels. */
  readonly #channels = new Map<string, string>()
  /** Number of messages whose `send()` has timed out, and that are still on their way. */
  #overdue = 0
  /** Keeps received messages in order while each is checked for being a duplicate. */
  #receiving: Promise<unknown> = Promise.resolve()

  constructor(host: FeatureHost) {
    this.#host = host
  }

  /** Mail calls this when it has loaded. */
  attach(mail: AwayHandler): MessageOutlet {
    this.#mail = mail
    const { channels } = this.#host
    return {
      deliver: ({ from, data, via }) => {
        const [handling, handled] = observeHandling(UNACKNOWLEDGED)
        channels.deliver(from, data, via, handling)
        return handled
      },
      isBlocked: channels.isBlocked,
      report: (receipt) => this.#report(receipt),
    }
  }

  get unsent(): number {
    return this.#overdue + (this.#mail?.inherited ?? 0)
  }

  /** `timeoutMs` limits the wait, but not the sending. An outcome that comes after the timeout is reported as a receipt. */
  async send(message: RoutedMessage): Promise<Via> {
    const { to, channel, options } = message
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const id = toBase64url(message.id)
    const sending = this.#send(message, timeoutMs)
    const timeout = Promise.withResolvers<never>()
    const alarm = setAlarm(nowMs() + timeoutMs, () => {
      const cause = this.#host.edges.problem
      const why = cause ? ` (${cause.message})` : ''
      const problem = `neither the peer ${to} nor its mailbox confirmed the message within ${timeoutMs} ms${why}`
      const hint = 'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'
      timeout.reject(new WaypostError('timeout', problem, { hint, cause, messageId: id }))
      this.#overdue++
      void sending
        .finally(() => this.#overdue--)
        .then(
          (via) => via === 'mailbox' || this.#report({ to, id, state: 'delivered' }),
          // After `closed`, the message is still in the outbox.
          ({ code }) => code === 'closed' || this.#report({ to, id, state: 'failed' }),
        )
    })
    const via = await Promise.race([sending, timeout.promise]).finally(alarm.cancel)
    if (via === 'mailbox') this.#channels.set(id, channel)
    return via
  }

  receive({ from, id, data, via, handling }: LinkedMessage, deliver: (handling: Handling) => void): void {
    this.#receiving = this.#receiving.then(async () => {
      await this.#host.allOpen
      const [observed, handled] = observeHandling(handling)
      if (this.#mail === undefined || (await this.#mail.isNew(from, id, data, via, handled)))
        return deliver(observed)
      this.#host.dropped('duplicate')
      handling.finish()
    })
  }

  peerLeft(peer: PeerId): void {
    this.#mail?.peerLeft(peer)
  }

  async #send({ to, id, data, options, link }: RoutedMessage, timeoutMs: number): Promise<Via> {
    await this.#host.allOpen // If mail failed to load, this tries again.
    const { priority = 'normal', ttlMs, signal } = options
    if (this.#mail !== undefined)
      return (await this.#mail.send({ to, id, data, priority, ttlMs, signal, link })).via
    if (link !== undefined) return link.send(timeoutMs)
    throw new WaypostError('peer-unreachable', `the peer ${to} is in no room with this client`, {
      cause: this.problem,
      hint: 'Mail did not open. `cause` says why.',
    })
  }

  #report(receipt: MailReceipt): void {
    const channel = this.#channels.get(receipt.id)
    if (receipt.state !== 'delivered') this.#channels.delete(receipt.id)
    this.#host.channels.emitReceipt(receipt, channel)
  }
}

/**
 * Wraps a `Handling`. The promise resolves to true when a listener has handled the message, and to false if it is refused. A message that
 * only waits for a listener is finished without having been accepted, and that does not count.
 */
function observeHandling(inner: Handling): readonly [Handling, Promise<boolean>] {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  let isWithListener = false
  const handling: Handling = {
    accept() {
      isWithListener = true
      inner.accept()
    },
    refuse(reason) {
      resolve(false)
      inner.refuse(reason)
    },
    finish() {
      if (isWithListener) resolve(true)
      inner.finish()
    },
  }
  return [handling, promise]
}
