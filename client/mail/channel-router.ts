// Connects mail to the client's channels. The core passes every outgoing reliable message for a
// peer to this router. It also passes every such message that arrives over a link, because the same
// message may arrive through the mailbox too.
//
// The router is installed by the time `connect()` resolves, while the rest of mail is still
// loading, so the router is also responsible for enforcing `timeoutMs`. It hides the differences
// between the paths from the application: it finds the peer of a user, and reports each receipt
// once and in order.
//
// A copy for our own devices (`copyToSelf`) is a mail message to our own identity, with an id of
// its own. It contains the recipient and the original message, and is only unpacked if our own
// identity has sent it.

import { unlessMalformed } from '../../protocol/core/base/basic-codecs.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import {
  addressOf,
  checkDuration,
  type FeatureHost,
  type Handling,
  type LinkedMessage,
  type MailReceipt,
  type MessageRouter,
  nowMs,
  type Receipt,
  type RoutedMessage,
  type RouterPort,
  setAlarm,
  UNACKNOWLEDGED,
  type Via,
  within,
} from '../core/index.ts'
import type { UserLookups } from './user-lookups.ts'

/** A link to the peer's newest endpoint. The endpoint can change while a message waits. */
export interface MessageLink {
  /**
   * Returns the connection id of the peer's newest endpoint, or undefined while there is no link.
   */
  endpoint(): string | undefined
  /** Sends the message over the link. Settles when the link has delivered it or given up. */
  send(timeoutMs: number): Promise<Via>
}

export interface OutgoingMessage {
  readonly to: PeerId
  /** The id is the same on every path that the message takes, so the peer can drop duplicates. */
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly priority: Priority
  /** Undefined for the default lifetime. */
  readonly ttlMs: number | undefined
  readonly keepForNextLogin?: boolean
  readonly signal: AbortSignal | undefined
  /** Whether there was a link to the peer when the application sent the message. */
  readonly isConnected: boolean
  readonly link: MessageLink
}

export interface ReceivedMessage {
  readonly from: PeerId
  /** The sender's user, as the room of the link or the directory has confirmed it. */
  readonly userId: string | undefined
  readonly id: string
  readonly data: Uint8Array
  readonly via: Via
}

/** The part of mail that loads on demand. */
export interface MailHandler {
  /** True if the peer had no mailbox when this tab last looked. */
  lacksMailbox(peer: PeerId): boolean
  /**
   * Number of undelivered messages that this client took over from other tabs or from earlier runs.
   */
  readonly inherited: number
  readonly users: UserLookups
  /**
   * Called for every outgoing message, even if the peer is connected, because any link may fail.
   * Resolves when the peer, or its mailbox, has the message.
   */
  send(message: OutgoingMessage): Promise<Receipt>
  /**
   * Checks a message that arrived over a link, and returns false if it is a duplicate. A new
   * message whose id begins with an odd byte is forwarded to the identity's other tabs. `handled`
   * settles like the result of `MessageOutlet.deliver`.
   */
  isNew(message: ReceivedMessage, handled: Promise<boolean>): Promise<boolean>
  /**
   * Called when a link has delivered a message. Without our access key, the peer could not mail its
   * receipts.
   */
  sendAccessKey(to: PeerId): Promise<void>
  /** Called when a peer has left, so its link can no longer deliver messages. */
  peerLeft(peer: PeerId): void
}

/** How mail reaches the application. */
export interface MessageOutlet {
  /**
   * Delivers a message to the application. Resolves to true when a listener has handled it, and to
   * false if the client refuses it.
   */
  deliver(message: ReceivedMessage): Promise<boolean>
  /** Resolves to true if any tab of the identity has blocked the peer. */
  isBlocked(peer: PeerId): Promise<boolean>
  userOf(peer: PeerId): Promise<string | undefined>
  /** Reports the outcome of a sent message to the application. */
  report(receipt: MailReceipt): void
}

type OwnCopy = readonly [to: PeerId, userId: string | undefined, original: Uint8Array]

/** What the application has been told about a message that our identity has sent. */
interface Progress {
  /**
   * Undefined if the message comes from another tab or an earlier run. Its receipts then go to all
   * channels.
   */
  readonly channel?: string
  /** The call of `send()`. */
  readonly call?: Promise<unknown>
  readonly userId?: string | undefined
  /** Resolves to the recipient's user once receipts may be reported. */
  ready?: Promise<string | undefined>
  state?: MailReceipt['state']
}

/**
 * A message's state only moves forward in this order. With several devices, one may read a message
 * that another has refused.
 */
const RECEIPT_ORDER = [undefined, 'delivered', 'failed', 'read']
/**
 * How many messages' progress is remembered. Receipts for older ones go to all channels, and may be
 * repeated.
 */
const PROGRESS_MAX = 4_096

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
   * Keyed by recipient and message id, so that one peer's receipts cannot affect a message to
   * another.
   */
  readonly #progress = new BoundedMap<string, Progress>(PROGRESS_MAX)
  /** The number of messages that are still being sent although no `send()` waits for them. */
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
      deliver: async ({ from: id, userId, data, via }) => {
        const from = { id, userId }
        const [handling, handled] = observeHandling({
          ...UNACKNOWLEDGED,
          isStored: via === 'mailbox',
        })
        if (id === this.#host.self.id) {
          const [to, user, original] = (unlessMalformed(() => decodeCbor(data)) ??
            []) as Partial<OwnCopy>
          if (to === undefined || !(original instanceof Uint8Array)) return false
          const recipient = { id: to, userId: user ?? (await mail.users.userOf(to)) }
          this.#port.deliver({ from, to: recipient }, original, via, handling)
        } else this.#port.deliver({ from }, data, via, handling)
        return handled
      },
      userOf: (peer) => mail.users.userOf(peer),
      isBlocked: this.#port.isBlocked,
      report: (receipt) => void this.#report(receipt),
    }
  }

  get unsent(): number {
    return this.#overdue + (this.#mail?.inherited ?? 0)
  }

  async send(message: RoutedMessage): Promise<Via> {
    const { timeoutMs = DEFAULT_TIMEOUT_MS, ttlMs, copyToSelf } = message.options
    checkDuration('send: ttlMs', ttlMs, MAIL_TTL_MAX_MS)
    const deadlineMs = nowMs() + timeoutMs
    const address = addressOf(message.to)
    const userId = address.id === undefined ? address.userId : undefined
    const to = address.id ?? (await this.#peerOf(message, deadlineMs, false))
    const call = this.#sendTo(to, userId, message, deadlineMs)
    if (copyToSelf) this.#copyToSelf(to, userId, message)
    return call
  }

  /**
   * Finds the peer of a user. If the directory fails, a room may still know one, whose key is then
   * checked against the one that we remember.
   */
  #peerOf(
    { to, options: { signal } }: RoutedMessage,
    deadlineMs: number,
    isFresh: boolean,
  ): Promise<PeerId> {
    const userId = addressOf(to).userId as string
    const limits = {
      timeoutMs: Math.max(1, Math.ceil(deadlineMs - nowMs())),
      signal,
      closed: this.#host.signal,
      late: () => lookupFailed(userId, this.#host.edge.problem),
    }
    return within(`looking up the user '${userId}'`, limits, async () => {
      await this.#host.allOpen
      try {
        if (this.#mail === undefined) throw this.#unavailable(userId)
        return await this.#mail.users.peerOf(userId, isFresh)
      } catch (error) {
        const isOutage = error instanceof WaypostError && error.code === 'edge-unreachable'
        const problem = isOutage ? lookupFailed(userId, error) : error
        return (!isFresh && this.#port.endpointOf(to)?.id) || Promise.reject(problem)
      }
    })
  }

  /** Throws at once if the recipient is invalid. */
  #sendTo(
    peer: PeerId,
    userId: string | undefined,
    message: RoutedMessage,
    deadlineMs: number,
  ): Promise<Via> {
    let to = peer
    const { channel, data, options } = message
    const id = toBase64url(message.id)
    const endpoint = this.#port.endpointOf(userId === undefined ? message.to : to, 'send')
    const isForTab =
      endpoint !== undefined && endpoint.connectionId === addressOf(message.to).connectionId
    // The user may have replaced the identity that we remember, which closes its mailboxes. We may
    // learn that long after `call` has timed out.
    const readdress = async (error: WaypostError) => {
      if (userId === undefined || error.code !== 'peer-unreachable') throw error
      const current = await this.#peerOf(message, nowMs() + DEFAULT_TIMEOUT_MS, true).catch(
        () => to,
      )
      const { code, hint, cause } = error
      if (current === to)
        throw new WaypostError(code, error.message.replace(to, `'${userId}'`), { hint, cause })
      to = current
      this.#progress.set(`${to} ${id}`, progress)
      return this.#send(to, this.#endpointOf(to, userId) !== undefined, message, userId)
    }
    // The tab may belong to a device that its user has removed, so the user's remaining devices get
    // the message instead.
    const mailInstead = (error: WaypostError) =>
      error.cause === 'device-removed'
        ? this.#waitFor(this.#send(to, false, message), () => to, message, deadlineMs)
        : Promise.reject(error)
    const sending = isForTab
      ? this.#port.sendByLink(message.to, data, options).catch(mailInstead)
      : this.#send(to, this.#endpointOf(to, userId) !== undefined, message, userId).catch(readdress)
    const call = isForTab ? sending : this.#waitFor(sending, () => to, message, deadlineMs)
    const progress: Progress = { channel, call, userId: userId ?? endpoint?.access?.userId }
    this.#progress.set(`${to} ${id}`, progress)
    const delivered = (via: Via) => {
      if (via === 'mailbox') return
      void this.#mail?.sendAccessKey(to)
      void this.#report({ to, id, state: 'delivered' })
    }
    sending.then(delivered, () => {}) // `call` or a receipt reports a failure.
    return call
  }

  /**
   * `timeoutMs` limits how long the caller waits, but does not cancel delivery. An outcome that
   * comes after the timeout is reported as a receipt.
   */
  #waitFor(
    sending: Promise<Via>,
    recipient: () => PeerId,
    { id: bytes, options: { timeoutMs = DEFAULT_TIMEOUT_MS } }: RoutedMessage,
    deadlineMs: number,
  ): Promise<Via> {
    const id = toBase64url(bytes)
    const timeout = Promise.withResolvers<never>()
    const alarm = setAlarm(deadlineMs, () => {
      const cause = this.#host.edge.problem
      const reason = this.#mail?.lacksMailbox(recipient())
        ? 'the peer has no mailbox yet'
        : cause?.message
      const why = reason ? ` (${reason})` : ''
      const problem = `neither the peer ${recipient()} nor its mailbox confirmed the message within ${timeoutMs} ms${why}`
      const hint =
        'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'
      timeout.reject(
        Object.assign(new WaypostError('timeout', problem, { hint, cause }), { messageId: id }),
      )
      // If the client was closed, the message is still in the outbox, so it has not failed.
      this.#continue(
        sending,
        ({ code }) => code === 'closed' || this.#report({ to: recipient(), id, state: 'failed' }),
      )
    })
    return Promise.race([sending, timeout.promise]).finally(alarm.cancel)
  }

  /** Counts a message as unsent while it is being sent in the background. */
  #continue(sending: Promise<unknown>, failed: (error: WaypostError) => unknown): void {
    this.#overdue++
    void sending.finally(() => this.#overdue--).catch(failed)
  }

  #copyToSelf(to: PeerId, userId: string | undefined, message: RoutedMessage): void {
    const { self, suite, reportFailure } = this.#host
    const data = encodeCbor([to, userId, message.data] satisfies OwnCopy, 'copy')
    const sending = this.#send(self.id, false, {
      ...message,
      id: suite.random(message.id.length),
      data,
    })
    // `peer-unreachable` means that we have no other device.
    this.#continue(
      sending,
      (error) => error.code === 'peer-unreachable' || reportFailure('copying mail')(error),
    )
  }

  receive(
    { from, id, data, via, handling }: LinkedMessage,
    deliver: (handling: Handling) => void,
  ): void {
    this.#receiving = this.#receiving.then(async () => {
      await this.#host.allOpen
      // The room has named the sender's user, but only a lookup stores it, which lets us reply
      // while we are offline.
      if (from.userId !== undefined) void this.#mail?.users.recipientOf(from.id as PeerId)
      const [observed, handled] = observeHandling(handling)
      const message = {
        from: from.id as PeerId,
        userId: from.userId,
        id: toBase64url(id),
        data,
        via,
      }
      if (this.#mail === undefined || (await this.#mail.isNew(message, handled)))
        return deliver(observed)
      this.#host.dropped('duplicate')
      handling.finish()
    })
  }

  peerLeft(peer: PeerId): void {
    this.#mail?.peerLeft(peer)
  }

  /**
   * A user's key is not enough to receive that user's messages over a link, because a removed
   * device has it too.
   */
  #endpointOf(to: PeerId, userId: string | undefined) {
    const endpoint = this.#port.endpointOf(to)
    return userId === undefined || endpoint?.access?.userId === userId ? endpoint : undefined
  }

  async #send(
    to: PeerId,
    isConnected: boolean,
    { id, data, options }: RoutedMessage,
    userId?: string,
  ): Promise<Via> {
    await this.#host.allOpen // If mail failed to load, this tries again.
    const { priority = 'normal', ttlMs, signal } = options
    const keepForNextLogin = options.keepForNextLogin === true && to !== this.#host.self.id
    const link: MessageLink = {
      endpoint: () => this.#endpointOf(to, userId)?.connectionId,
      send: async (timeoutMs) => {
        const endpoint = userId === undefined ? to : this.#endpointOf(to, userId)
        if (endpoint === undefined)
          throw new WaypostError('peer-unreachable', `'${userId}' has left`)
        return this.#port.sendByLink(endpoint, data, { ...options, timeoutMs })
      },
    }
    const message = { to, id, data, priority, ttlMs, keepForNextLogin, signal, isConnected, link }
    if (this.#mail !== undefined) return (await this.#mail.send(message)).via
    if (isConnected) return this.#port.sendByLink(to, data, options)
    throw this.#unavailable(to)
  }

  #unavailable(to: string): WaypostError {
    return new WaypostError('peer-unreachable', `the peer ${to} is in no room with this client`, {
      cause: this.problem,
      hint: 'Mail did not open. `cause` says why.',
    })
  }

  /**
   * Receipts can be repeated, reordered or merged on their way, and each of the peer's devices
   * sends its own.
   */
  async #report({ to, id, state }: MailReceipt): Promise<void> {
    if (to === this.#host.self.id) return
    const progress = this.#progress.get(`${to} ${id}`) ?? {}
    this.#progress.set(`${to} ${id}`, progress)
    // The application may take the message's id from the result of `send()`, so let the code that
    // awaits that call run first.
    progress.ready ??= Promise.allSettled([progress.call])
      .then(() => sleep(0))
      .then(() => progress.userId ?? this.#mail?.users.recipientOf(to as PeerId))
    const userId = await progress.ready
    const before = progress.state
    if (RECEIPT_ORDER.indexOf(state) <= RECEIPT_ORDER.indexOf(before)) return
    progress.state = state
    const states =
      before === undefined && state === 'read' ? (['delivered', state] as const) : [state]
    for (const state of states) this.#port.emitReceipt({ id, to, userId, state }, progress.channel)
  }
}

/**
 * This is not a `timeout` even if the time has run out, because after a `timeout` the application
 * expects a receipt.
 */
function lookupFailed(userId: string, cause: Error | undefined): WaypostError {
  const why = cause?.message ?? 'the time ran out'
  const problem = `the message was not sent, because the user '${userId}' could not be looked up (${why})`
  const hint =
    'Send it again later. To write to a user while offline, call `findUser()` once while online.'
  return new WaypostError('edge-unreachable', problem, { cause, hint })
}

/**
 * Wraps a `Handling` with a promise that resolves to true when a listener has handled the message,
 * and to false if it is refused. If `finish` is called while the message is still queued for a
 * listener, the message does not count as handled.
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
