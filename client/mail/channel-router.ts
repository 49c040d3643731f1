// Connects mail to the client's channels. The core passes every outgoing reliable message for a peer to this
// router. It also passes every such message that arrives over a link, because the same message may arrive
// through the mailbox too.
//
// The router is installed by the time `connect()` resolves, while the rest of mail is still loading, so the router is also responsible
// for enforcing `timeoutMs`.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import {
  checkDuration,
  type FeatureHost,
  type Handling,
  type LinkedMessage,
  type MailReceipt,
  type MessageLink,
  type MessageRouter,
  nowMs,
  type Receipt,
  type RoutedMessage,
  type RouterPort,
  setAlarm,
  UNACKNOWLEDGED,
  type Via,
} from '../core/index.ts'

export interface OutgoingMessage {
  readonly to: PeerId
  /** The id is the same on every path that the message takes, so the peer can drop duplicates. */
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly priority: Priority
  /** Undefined for the default lifetime. */
  readonly ttlMs: number | undefined
  readonly signal: AbortSignal | undefined
  /** Whether there was a link to the peer when the application sent the message. */
  readonly isConnected: boolean
  readonly link: MessageLink
}

export interface ReceivedMessage {
  readonly from: PeerId
  readonly id: string
  readonly data: Uint8Array
  readonly via: Via
}

/** The part of mail that loads on demand. */
export interface MailHandler {
  /** Number of undelivered messages that this client took over from other tabs or from earlier runs. */
  readonly inherited: number
  /**
   * Called for every outgoing message, even if the peer is connected, because any link may fail. Resolves when the peer, or its
   * mailbox, has the message.
   */
  send(message: OutgoingMessage): Promise<Receipt>
  /**
   * Checks a message that arrived over a link, and returns false if it is a duplicate. A new message whose id
   * begins with an odd byte is forwarded to the identity's other tabs. `handled` settles like the result of
   * `MessageOutlet.deliver`.
   */
  isNew(from: PeerId, id: Uint8Array, data: Uint8Array, via: Via, handled: Promise<boolean>): Promise<boolean>
  /** Called when a peer has left, so its link can no longer deliver messages. */
  peerLeft(peer: PeerId): void
}

/** How mail reaches the application. */
export interface MessageOutlet {
  /** Delivers a message to the application. Resolves to true when a listener has handled it, and to false if the client refuses it. */
  deliver(message: ReceivedMessage): Promise<boolean>
  /** Resolves to true if any tab of the identity has blocked the peer. */
  isBlocked(peer: PeerId): Promise<boolean>
  /** Reports the outcome of a sent message to the application. */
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
  /** Why the last attempt to open mail failed. */
  problem: unknown
  readonly #host: FeatureHost
  #port!: RouterPort
  #mail: MailHandler | undefined
  /**
   * The channel of each mailed message, by message id. Receipts for messages from an earlier run go to all
   * channels.
   */
  readonly #channels = new Map<string, string>()
  /** The number of messages that are still being sent after their `send()` timed out. */
  #overdue = 0
  /** Keeps received messages in order while each is checked for being a duplicate. */
  #receiving: Promise<unknown> = Promise.resolve()

  constructor(host: FeatureHost) {
    this.#host = host
  }

  install(port: RouterPort): void {
    this.#port = port
  }

  /** Called by the mail implementation once it has loaded. */
  attach(mail: MailHandler): MessageOutlet {
    this.#mail = mail
    return {
      deliver: ({ from, data, via }) => {
        const [handling, handled] = observeHandling({ ...UNACKNOWLEDGED, isStored: via === 'mailbox' })
        this.#port.deliver(from, data, via, handling)
        return handled
      },
      isBlocked: this.#port.isBlocked,
      report: (receipt) => this.#report(receipt),
    }
  }

  get unsent(): number {
    return this.#overdue + (this.#mail?.inherited ?? 0)
  }

  /**
   * `timeoutMs` limits how long the caller waits, but does not cancel delivery. An outcome that comes after the timeout is reported as a
   * receipt.
   */
  async send(message: RoutedMessage): Promise<Via> {
    const { to, channel, options } = message
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    checkDuration('send: ttlMs', options.ttlMs, MAIL_TTL_MAX_MS)
    const id = toBase64url(message.id)
    const sending = this.#send(message, timeoutMs)
    const timeout = Promise.withResolvers<never>()
    const alarm = setAlarm(nowMs() + timeoutMs, () => {
      const cause = this.#host.edge.problem
      const why = cause ? ` (${cause.message})` : ''
      const problem = `neither the peer ${to} nor its mailbox confirmed the message within ${timeoutMs} ms${why}`
      const hint = 'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'
      timeout.reject(new WaypostError('timeout', problem, { hint, cause, messageId: id }))
      this.#overdue++
      void sending
        .finally(() => this.#overdue--)
        .then(
          (via) => via === 'mailbox' || this.#report({ to, id, state: 'delivered' }),
          // If the client was closed, the message is still in the outbox, so it has not failed.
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

  async #send({ to, id, data, options, isConnected, link }: RoutedMessage, timeoutMs: number): Promise<Via> {
    await this.#host.allOpen // If mail failed to load, this tries again.
    const { priority = 'normal', ttlMs, signal } = options
    if (this.#mail !== undefined)
      return (await this.#mail.send({ to, id, data, priority, ttlMs, signal, isConnected, link })).via
    if (isConnected) return link.send(timeoutMs)
    throw new WaypostError('peer-unreachable', `the peer ${to} is in no room with this client`, {
      cause: this.problem,
      hint: 'Mail did not open. `cause` says why.',
    })
  }

  #report(receipt: MailReceipt): void {
    const channel = this.#channels.get(receipt.id)
    if (receipt.state !== 'delivered') this.#channels.delete(receipt.id)
    this.#port.emitReceipt(receipt, channel)
  }
}

/**
 * Wraps a `Handling` with a promise that resolves to true when a listener has handled the message, and to
 * false if it is refused. If `finish` is called while the message is still queued for a listener, the message does not count as handled.
 */
function observeHandling(inner: Handling): readonly [Handling, Promise<boolean>] {
  const { promise, resolve } = Promise.withResolvers<boolean>()
  let isWithListener = false
  const handling: Handling = {
    ...inner,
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
