// Tracks this tab's calls of `send()`. Each call first finds its recipient. Its message then goes
// to the leading tab, and the call ends when the leader reports the message as sent or failed.
//
// The channel router calls `send`, and mail.ts passes on the leader's reports.
//
// Three kinds of message are not mail, and take a link directly: those to a single tab, those to a
// peer without a persistent identity, and those that are too large for a mailbox.
//
// The *leader* is the one tab of this device that runs the outbox. An *endpoint* is one tab of a
// peer. To *greet* an endpoint is to ask it which device it runs on (tab-links.ts).

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_MESSAGE_BYTES_MAX, MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import type { Failure } from '../../protocol/mail/outbox/types.ts'
import { type Endpoint, setAlarm, type Via } from '../core/index.ts'
import { getAccount, parseRecipient, type RoutedMessage } from '../core/internals.ts'
import type { ChannelReceipt, Deliveries, TabContext } from './deliveries.ts'
import { findUser } from './find-user.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import { createOwnCopy } from './own-copy.ts'
import type { OutgoingMessage, UnaddressedMessage } from './tab-messages.ts'

/** How many direct messages can wait for their `read` receipt. */
const UNREAD_DIRECT_MAX = 4_096

interface Call {
  message: OutgoingMessage | UnaddressedMessage
  readonly options: RoutedMessage['options']
  readonly result: PromiseWithResolvers<Via>
  /** Aborted when the message has left or failed. */
  readonly ended: AbortController
  /** Whether the message went to the leader's outbox, or straight onto a link. */
  path: 'undecided' | 'mail' | 'direct'
  /** False once `send()` has timed out. A failure is then reported as a receipt. */
  isAwaited: boolean
}

/** A message that took a link directly, and whose `read` receipt has not arrived yet. */
interface UnreadMessage {
  readonly receipt: ChannelReceipt
  readonly sending: Promise<unknown>
}

export class Calls {
  readonly #context: TabContext
  readonly #deliveries: Deliveries
  readonly #lacksMailbox: (peer: PeerId) => boolean
  readonly #calls = new Map<string, Call>()
  /** `#toUsers` and `#toPeers` keep the messages to each recipient in the order of their calls. */
  readonly #toUsers = new OrderedTasks()
  readonly #toPeers = new OrderedTasks()
  readonly #unreadDirect = new BoundedMap<string, UnreadMessage>(UNREAD_DIRECT_MAX)
  /** Set while no tab can open the outbox. */
  #storageFailure: Failure | undefined

  constructor(
    context: TabContext,
    deliveries: Deliveries,
    lacksMailbox: (peer: PeerId) => boolean,
  ) {
    this.#context = context
    this.#deliveries = deliveries
    this.#lacksMailbox = lacksMailbox
  }

  /** Counts the unsent messages, here and in the outbox, for which no `send()` is waiting. */
  countUnawaited(outboxIds: readonly string[]): number {
    const ids = new Set([...outboxIds, ...this.#calls.keys()])
    return [...ids].filter((id) => !this.#calls.get(id)?.isAwaited).length
  }

  async send(routed: RoutedMessage, deadlineMs: number): Promise<Via> {
    const { id, userId } = parseRecipient(routed.to)
    if (userId === SERVER_USER_ID) {
      throw new WaypostError('not-allowed', "the application's server receives no mail", {
        hint: 'Call your server over HTTP instead.',
      })
    }

    const opening = this.#createCall(routed, deadlineMs)

    // A recipient is named by either a user id or a peer id, and until the lookup ends we cannot
    // tell whether two such names mean the same peer. To preserve the order, a message waits for
    // earlier ones to the same name, and for all earlier ones that use the other kind of name.
    const isToUser = id === undefined
    const sameKind = isToUser ? this.#toUsers : this.#toPeers
    const otherKind = isToUser ? this.#toPeers : this.#toUsers
    const earlier = otherKind.settled()
    const routing = sameKind.run(id ?? (userId as string), async () => {
      await earlier
      await this.#route(await opening, routed.to)
    })

    const result = opening.then((call) => call.result.promise)
    const [via] = await Promise.all([result, routing])
    return via
  }

  // ---- reports from the leader and from links ---------------------------------------------------

  /** The message has reached a device or its mailbox. */
  sent(id: string, via: Via): void {
    this.#endCall(id)?.result.resolve(via)
  }

  /** Called when the leader has found the peer id of a user whom this tab could not look up. */
  addressed(id: string, to: PeerId): void {
    const call = this.#calls.get(id)
    if (call === undefined || call.message.to !== undefined) {
      return
    }

    const { copyToSelf, ...fields } = call.message
    call.message = { ...fields, to, formerIds: [] }

    if (copyToSelf) {
      this.#showInOtherTabs(createOwnCopy(this.#context.host, call.message))
    }
  }

  /**
   * Called when the outbox has given up on a message. This is ignored if we have meanwhile sent the
   * message directly over a link.
   */
  rejected(id: string, failure: Failure): void {
    const call = this.#calls.get(id)
    if (call?.path === 'mail') {
      this.#fail(call, toError(failure, call.message))
    }
  }

  /** Passes a receipt on to the application, or turns a failure into the rejection of its call. */
  receipt(receipt: ChannelReceipt, failure: Failure | undefined): void {
    const call = this.#calls.get(receipt.id)
    if (call === undefined || failure === undefined) {
      // A suspended tab may have missed the leader's `sent` report. The receipt then ends the call,
      // or we would hand the delivered message to the next leader again.
      if (receipt.state === 'delivered') {
        this.sent(receipt.id, 'mailbox')
      }

      this.#deliveries.report(receipt)
      return
    }

    // The outbox found no mailbox for the peer. It may still be connected to this tab, and only
    // have been slow to answer our greeting, so we try sending over a link instead.
    const { to } = receipt
    if (failure.code === 'peer-unreachable' && to !== undefined && this.#lacksMailbox(to)) {
      this.divert(to)
    }

    // No `receipt` event is due if the message now takes a link, or if `send()` can still reject.
    // Otherwise `send()` has timed out, and the event is the only way to report the failure.
    if (call.path === 'direct' || call.isAwaited) {
      this.#deliveries.dismiss(receipt)
      this.rejected(receipt.id, failure)
    } else {
      this.#endCall(receipt.id)?.result.reject(toError(failure, call.message))
      this.#deliveries.report(receipt)
    }
  }

  /** The peer's application has read a message that took a link directly. */
  handledDirectly(peer: PeerId, id: string): void {
    const unread = this.#unreadDirect.get(id)
    if (unread?.receipt.to === peer) {
      this.#unreadDirect.delete(id)
      void unread.sending.then(() => this.#deliveries.report({ ...unread.receipt, state: 'read' }))
    }
  }

  /** Takes the messages to a peer back from the outbox, because that peer does not use mail. */
  divert(peer: PeerId): void {
    for (const call of this.#calls.values()) {
      if (call.path !== 'mail' || call.message.to !== peer) {
        continue
      }

      const endpoint = this.#findEndpoint(call.message)
      if (endpoint !== undefined) {
        this.#context.toLeader({ kind: 'cancel', id: call.message.id })
        this.#sendDirectly(call, endpoint)
      }
    }
  }

  /** Gives a new leader the pending messages, which its predecessor may not have stored. */
  handOver(): void {
    this.#storageFailure = undefined
    for (const call of this.#calls.values()) {
      if (call.path === 'mail') {
        this.#mail(call)
      }
    }
  }

  storageFailed(problem: unknown): void {
    this.#storageFailure = { code: 'storage-failed', message: `mail failed: ${String(problem)}` }

    // Only the calls that are still awaited fail now. A message whose `send()` has timed out may
    // have been stored by an earlier leader, so only the next leader can report its outcome.
    for (const [id, call] of this.#calls) {
      if (call.isAwaited) {
        this.rejected(id, this.#storageFailure)
      }
    }
  }

  close(): void {
    const problem =
      'closed before the message was delivered; it may still be sent when this identity is used again'

    for (const [id, call] of this.#calls) {
      // This message has not been routed yet. We put it into the outbox, so that it is sent the
      // next time that this identity is used.
      if (call.path === 'undecided') {
        this.#mail(call)
      }

      this.#endCall(id)?.result.reject(new WaypostError('closed', problem))
    }
  }

  // ---- addressing -------------------------------------------------------------------------------

  /** Finds the recipient, and registers the call with its timeout. */
  async #createCall(routed: RoutedMessage, deadlineMs: number): Promise<Call> {
    const { host, port } = this.#context
    const { channel, data, options } = routed
    const { priority = 'normal', ttlMs = MAIL_TTL_MS, signal } = options

    // `keepForNextLogin` encrypts to a user's long-term key when the edge says that the user has no
    // device. That gives up forward secrecy on the edge's word, so it is off by default. If the
    // server holds the users' secrets anyway, it gains nothing by lying, and the default is on.
    const keepForNextLogin =
      options.keepForNextLogin ?? getAccount(host).login?.hasServerSecret ?? false

    const { id: peer, userId } = parseRecipient(routed.to)
    const recipient =
      peer === undefined
        ? await findUser(this.#context, userId as string, signal, deadlineMs)
        : { to: peer, userId: undefined, formerIds: [] }

    if (recipient !== undefined) {
      port.endpointOf(recipient.to, 'send') // This throws if the recipient is invalid.
    }

    host.signal.throwIfAborted()

    if (signal?.aborted) {
      throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    }

    const id = toBase64url(routed.id)
    const address = recipient ?? {
      userId: userId as string,
      copyToSelf: options.copyToSelf === true,
    }
    const message = { ...address, id, channel, data, priority, ttlMs, keepForNextLogin }
    const call = this.#register(message, options)

    const alarm = setAlarm(deadlineMs, () => this.#timeOut(call))
    call.ended.signal.addEventListener('abort', alarm.cancel)

    return call
  }

  /**
   * Returns the recipient's connected endpoint, if there is one. For a message to a user, the
   * endpoint must also be logged in as that user, because a removed device still has the key.
   */
  #findEndpoint({ to, userId }: Call['message']): Endpoint | undefined {
    const endpoint = to && this.#context.port.endpointOf(to)
    return userId === undefined || endpoint?.access?.userId === userId ? endpoint : undefined
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Decides between the outbox and a direct link, and sends the message on its way. */
  async #route(call: Call, to: RoutedMessage['to']): Promise<void> {
    const { port, links } = this.#context
    const { message } = call
    const tab = port.endpointOf(to)
    const isForTab = tab !== undefined && tab.connectionId === parseRecipient(to).connectionId

    // Greeting the peer tells us whether it has a device, and so uses mail.
    if (!isForTab && message.to !== undefined) {
      await links.greet(message.to)
    }

    if (call.ended.signal.aborted) {
      return
    }

    // Move the call to the end of the map. Calls are registered as their lookups finish, in any
    // order, but `handOver` must give them to a new leader in the order in which they were routed.
    this.#calls.delete(message.id)
    this.#calls.set(message.id, call)

    const endpoint = isForTab ? tab : this.#findEndpoint(message)
    const fitsMailbox = message.data.length <= MAIL_MESSAGE_BYTES_MAX
    const canBeMailed = fitsMailbox && this.#storageFailure === undefined
    const needsLink = isForTab || !canBeMailed

    // An ephemeral peer has no persistent identity, and so no mailbox.
    if (endpoint !== undefined && (needsLink || links.isEphemeral(endpoint))) {
      this.#sendDirectly(call, endpoint)
    } else {
      this.#mail(call)
    }

    if (call.options.copyToSelf && message.to !== undefined) {
      this.#copyToSelf(message, call.options)
    }
  }

  #mail(call: Call): void {
    const { message } = call
    call.path = 'mail'

    if (message.data.length > MAIL_MESSAGE_BYTES_MAX) {
      const problem = `a mailed message can have at most ${MAIL_MESSAGE_BYTES_MAX} bytes; use a stream for larger data`
      this.#fail(call, new WaypostError('too-large', problem))
    } else if (this.#storageFailure !== undefined) {
      this.rejected(message.id, this.#storageFailure)
    } else {
      this.#context.toLeader({ kind: 'send', message })
    }
  }

  #sendDirectly(call: Call, endpoint: Endpoint): void {
    const { id, to, channel, data, ttlMs } = call.message
    const receipt = {
      id,
      to,
      channel,
      userId: endpoint.access?.userId,
      state: 'delivered',
    } as const

    call.path = 'direct'

    const sending = this.#context.port
      .sendByLink(endpoint, data, { ...call.options, timeoutMs: ttlMs })
      .then(
        (via) => {
          this.sent(id, via)
          this.#deliveries.report(receipt)
        },
        (error: WaypostError) => {
          this.#unreadDirect.delete(id)
          this.#fail(call, error)
        },
      )

    this.#unreadDirect.set(id, { receipt, sending })
  }

  #showInOtherTabs({ to, id, data }: OutgoingMessage): void {
    const { users, tabs } = this.#context
    tabs.post({
      kind: 'received',
      message: { from: to, userId: users.own, id, data, via: 'mailbox', isStored: false },
    })
  }

  /** Shows a sent message in this device's other tabs, and mails a copy to our other devices. */
  #copyToSelf(original: OutgoingMessage, options: Call['options']): void {
    const { host } = this.#context
    const message = createOwnCopy(host, original)
    this.#showInOtherTabs(message)

    const copy = this.#register(message, options)
    copy.isAwaited = false
    copy.result.promise.catch((error: WaypostError) => {
      const hasOtherDevices = error.code !== 'peer-unreachable'
      if (hasOtherDevices) {
        host.report.failure('copying mail')(error)
      }
    })

    this.#mail(copy)
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  #register(message: Call['message'], options: Call['options']): Call {
    const call: Call = {
      message,
      options,
      result: Promise.withResolvers(),
      ended: new AbortController(),
      path: 'undecided',
      isAwaited: true,
    }

    this.#calls.set(message.id, call)

    const abort = () => {
      this.#context.toLeader({ kind: 'cancel', id: message.id })
      const problem = 'send was aborted; the message may still arrive'
      this.#fail(call, new WaypostError('aborted', problem, { cause: options.signal?.reason }))
    }

    options.signal?.addEventListener('abort', abort, { signal: call.ended.signal })
    return call
  }

  /** `timeoutMs` limits how long the caller waits, but does not cancel delivery. */
  #timeOut(call: Call): void {
    const { id, to, userId } = call.message
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = call.options
    const cause = this.#context.host.edge.problem
    const lacksMailbox = to !== undefined && this.#lacksMailbox(to)
    const reason = lacksMailbox ? 'the peer has no mailbox yet' : cause?.message

    const what =
      to === undefined
        ? `the user '${userId}' could not be looked up`
        : `neither the peer ${to} nor its mailbox confirmed the message`
    const explanation = reason ? ` (${reason})` : ''
    const problem = `${what} within ${timeoutMs} ms${explanation}`
    const hint =
      'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'

    const error = new WaypostError('timeout', problem, { hint, cause })

    call.isAwaited = false
    call.result.reject(Object.assign(error, { messageId: id }))
  }

  #fail({ message }: Call, error: WaypostError): void {
    const { id, to, userId, channel } = message
    const call = this.#endCall(id)
    call?.result.reject(error)

    if (call?.isAwaited === false) {
      this.#deliveries.report({ id, to, userId, channel, state: 'failed' })
    }
  }

  #endCall(id: string): Call | undefined {
    const call = this.#calls.get(id)
    this.#calls.delete(id)
    call?.ended.abort('ended')

    return call
  }
}

/**
 * Turns the outbox's failure into an error. Its text names the recipient by peer id, which we
 * replace with the user id if that is what the application passed.
 */
function toError(
  { code, reason, message, hint }: Failure,
  { to, userId }: Call['message'],
): WaypostError {
  const wasSentToUser = userId !== undefined && to !== undefined
  const problem = wasSentToUser ? message.replace(to, () => `'${userId}'`) : message

  return new WaypostError(code, problem, hint === undefined ? { reason } : { reason, hint })
}
