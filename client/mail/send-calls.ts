// Carries out this tab's calls of `send()`. It finds each message's recipient, keeps the messages
// in order, and performs the effects of the machine in protocol/mail/routing.ts, which chooses
// between the outbox and a link, and decides how each call ends.
//
// A link reaches one tab of a peer that is online. The outbox instead stores a message and retries
// it, also through the peer's mailbox. It runs in the *leader*, one tab of this device, whose
// reports mail.ts passes on to this class. Receipts tell the application that a message was
// `delivered` to the peer, or `handled` by one of its listeners.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import {
  type ChannelReceipt,
  type MessageSummary,
  type RoutingEffect,
  type RoutingInput,
  RoutingMachine,
} from '../../protocol/mail/routing.ts'
import { type Endpoint, MachineRunner, type Via } from '../core/index.ts'
import {
  getAccount,
  parseRecipient,
  type RoutedMessage,
  sendAbortedError,
} from '../core/internals.ts'
import { findUser } from './find-user.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import { createOwnCopy } from './own-copy.ts'
import type { ReceiptEvents } from './receipt-events.ts'
import type { TabContext } from './tab-context.ts'
import type { OutgoingMessage, UnaddressedMessage } from './tab-messages.ts'

/** How many messages that took a link can wait for their `handled` receipt. */
const UNHANDLED_MAX = 4_096
/** How many cancelled messages this tab remembers. */
const CANCELLED_MAX = 1_024

interface Call {
  /** A message to a user is unaddressed until someone has looked up that user's peer id. */
  message: OutgoingMessage | UnaddressedMessage
  readonly options: RoutedMessage['options']
  readonly result: PromiseWithResolvers<Via>
  /** Aborted when the message has left or failed. */
  readonly ended: AbortController
}

/** A message that took a link, and that no listener of the peer has handled yet. */
interface UnhandledMessage {
  readonly receipt: ChannelReceipt
  /** Resolves after the `delivered` receipt, which must come before `handled`. */
  readonly sending: Promise<unknown>
}

export class SendCalls {
  readonly #context: TabContext
  readonly #receiptEvents: ReceiptEvents
  readonly #lacksMailbox: (peer: PeerId) => boolean
  readonly #machine: RoutingMachine<Endpoint>
  readonly #runner: MachineRunner<RoutingInput<Endpoint>, RoutingEffect<Endpoint>>
  readonly #calls = new Map<string, Call>()
  /** These two keep the messages to each recipient in the order of their calls. */
  readonly #queuesByUser = new OrderedTasks()
  readonly #queuesByPeer = new OrderedTasks()
  readonly #awaitingHandled = new BoundedMap<string, UnhandledMessage>(UNHANDLED_MAX)
  /** A message can be cancelled before its call has begun, or while no tab is the leader. */
  readonly #cancelled = new BoundedMap<string, WaypostError>(CANCELLED_MAX)

  constructor(
    context: TabContext,
    receiptEvents: ReceiptEvents,
    lacksMailbox: (peer: PeerId) => boolean,
  ) {
    this.#context = context
    this.#receiptEvents = receiptEvents
    this.#lacksMailbox = lacksMailbox

    this.#machine = new RoutingMachine<Endpoint>({
      findEndpoint: (message) => this.#findEndpoint(message),
      isEphemeral: (endpoint) => context.links.isEphemeral(endpoint),
      lacksMailbox,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  async send(routed: RoutedMessage, deadlineMs: number): Promise<Via> {
    const { id: peer, userId } = parseRecipient(routed.to)
    if (userId === SERVER_USER_ID) {
      throw new WaypostError('not-allowed', "the application's server receives no mail", {
        hint: 'Call your server over HTTP instead.',
      })
    }

    const beginning = this.#begin(routed, deadlineMs)

    // A recipient is named by either a user id or a peer id, and until the lookup ends we cannot
    // tell whether two such names mean the same peer. To preserve the order, a message waits for
    // earlier ones to the same name, and for all earlier ones that use the other kind of name.
    const isToUser = peer === undefined
    const sameKind = isToUser ? this.#queuesByUser : this.#queuesByPeer
    const otherKind = isToUser ? this.#queuesByPeer : this.#queuesByUser
    const earlier = otherKind.settled()
    const routing = sameKind.run(peer ?? (userId as string), async () => {
      await earlier
      await this.#route(await beginning, routed.to)
    })

    const result = beginning.then((call) => call.result.promise)
    const [via] = await Promise.all([result, routing])
    return via
  }

  dispatch(input: RoutingInput<Endpoint>): void {
    this.#runner.dispatch(input)
  }

  /** Takes a message out of the outbox, and ends its call if this tab has one. */
  cancel(id: string): void {
    const error = new WaypostError('aborted', 'the message was cancelled')
    this.#cancelled.set(id, error)
    this.dispatch({ kind: 'aborted', id, error })
  }

  /** Tells a new leader what to send, and what not to. */
  handOver(): void {
    for (const id of this.#cancelled.keys()) {
      this.#context.toLeader({ kind: 'cancel', id })
    }

    this.dispatch({ kind: 'leaderChanged' })
  }

  /** Counts the unsent messages, here and in the outbox, for which no `send()` is waiting. */
  countUnawaited(outboxIds: readonly string[]): number {
    return this.#machine.countUnawaited(outboxIds)
  }

  /** Called when the leader has found the peer id of a user whom this tab could not look up. */
  setRecipient(id: string, to: PeerId): void {
    const call = this.#calls.get(id)
    if (call === undefined || call.message.to !== undefined) {
      return
    }

    const { copyToSelf, ...fields } = call.message
    call.message = { ...fields, to, formerIds: [] }

    if (copyToSelf) {
      this.#showInOtherTabs(createOwnCopy(this.#context.host, call.message))
    }

    this.dispatch({ kind: 'recipientFound', id, to })
  }

  /** Called when a listener of the peer has handled a message that took a link. */
  reportHandledOnLink(peer: PeerId, id: string): void {
    const unhandled = this.#awaitingHandled.get(id)
    if (unhandled?.receipt.to !== peer) {
      return
    }

    const { receipt, sending } = unhandled
    this.#awaitingHandled.delete(id)
    void sending.then(() => this.#receiptEvents.report({ ...receipt, state: 'handled' }))
  }

  // ---- starting a call --------------------------------------------------------------------------

  /** Finds the recipient, and starts the call's timeout. */
  async #begin(routed: RoutedMessage, deadlineMs: number): Promise<Call> {
    const { host, port } = this.#context
    const { channel, data, options } = routed
    const { priority = 'normal', ttlMs = MAIL_TTL_MS, signal } = options

    // If the edge says that a user has no device, `keepForNextLogin` lets us encrypt to the user's
    // long-term key. A lying edge could thus take away forward secrecy, so the option is off by
    // default, unless the application's server knows the users' secrets anyway.
    const keepForNextLogin =
      options.keepForNextLogin ?? getAccount(host).login?.hasServerSecret ?? false

    // If the lookup is slow or must be repeated, the leader takes it over and calls `setRecipient`.
    const { id: peer, userId } = parseRecipient(routed.to)
    const recipient =
      peer === undefined
        ? await findUser(this.#context, userId as string, signal, deadlineMs)
        : { to: peer, userId: undefined, formerIds: [] }

    if (recipient !== undefined) {
      port.checkAndFindEndpoint(recipient.to) // This throws if the recipient is invalid.
    }

    host.signal.throwIfAborted()

    if (signal?.aborted) {
      throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    }

    const id = toBase64url(routed.id)
    const cancellation = this.#cancelled.get(id)
    if (cancellation !== undefined) {
      throw cancellation
    }

    const address = recipient ?? {
      userId: userId as string,
      copyToSelf: options.copyToSelf === true,
    }
    const message = { ...address, id, channel, data, priority, ttlMs, keepForNextLogin }
    const call = this.#register(message, options)
    this.dispatch({ kind: 'begin', message: summarize(message), deadlineMs })

    return call
  }

  #register(message: Call['message'], options: Call['options']): Call {
    const { id } = message
    const call: Call = {
      message,
      options,
      result: Promise.withResolvers(),
      ended: new AbortController(),
    }
    this.#calls.set(id, call)

    const abort = () => {
      const error = sendAbortedError(options.signal)
      this.dispatch({ kind: 'aborted', id, error })
    }
    options.signal?.addEventListener('abort', abort, { signal: call.ended.signal })

    return call
  }

  /** Learns what the machine needs to know about the recipient, and lets it choose a route. */
  async #route(call: Call, to: RoutedMessage['to']): Promise<void> {
    const { port, links } = this.#context
    const { message, options } = call

    // The caller may have named one particular tab of the peer, by its connection id.
    const endpoint = port.findEndpoint(to)
    const isRequestedTab = endpoint?.connectionId === parseRecipient(to).connectionId
    const namedTab = isRequestedTab ? endpoint : undefined

    // Otherwise the route depends on whether the peer uses mail. If it is connected, we ask it.
    if (namedTab === undefined && message.to !== undefined) {
      await links.greet(message.to)
    }

    if (call.ended.signal.aborted) {
      return
    }

    this.dispatch({ kind: 'route', id: message.id, namedTab })

    if (options.copyToSelf && message.to !== undefined) {
      this.#copyToSelf(message, options)
    }
  }

  /**
   * Returns the recipient's connected endpoint, if there is one. For a message to a user, the
   * endpoint must also be logged in as that user, because a device that the user has removed still
   * has the user's peer id.
   */
  #findEndpoint({ to, userId }: MessageSummary): Endpoint | undefined {
    const endpoint = to && this.#context.port.findEndpoint(to)
    return userId === undefined || endpoint?.access?.userId === userId ? endpoint : undefined
  }

  /** Shows a sent message in this device's other tabs, and mails a copy to our other devices. */
  #copyToSelf(original: OutgoingMessage, options: Call['options']): void {
    const { host } = this.#context
    const copy = createOwnCopy(host, original)
    this.#showInOtherTabs(copy)

    this.#register(copy, options).result.promise.catch((error: WaypostError) => {
      // Our own identity is unreachable if this is its only device, and then no copy is needed.
      const hasOtherDevices = error.code !== 'peer-unreachable'
      if (hasOtherDevices) {
        host.report.failure('copying mail')(error)
      }
    })

    this.dispatch({ kind: 'mailCopy', message: summarize(copy) })
  }

  #showInOtherTabs({ to, id, data }: OutgoingMessage): void {
    const { userLookups, tabs } = this.#context
    tabs.post({
      kind: 'deliver',
      message: {
        from: to,
        userId: userLookups.ownUserId,
        id,
        data,
        via: 'mailbox',
        isStored: false,
      },
    })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoutingEffect<Endpoint>): void {
    const { toLeader } = this.#context

    switch (effect.kind) {
      case 'mail':
        return toLeader({ kind: 'send', message: this.#getCall(effect.id).message })
      case 'cancelMail':
        return toLeader({ kind: 'cancel', id: effect.id })
      case 'sendByLink':
        return this.#sendByLink(this.#getCall(effect.id), effect.endpoint)
      case 'timeOut':
        return this.#timeOut(this.#getCall(effect.id))
      case 'succeed':
        return this.#endCall(effect.id).result.resolve(effect.via)
      case 'fail':
        return this.#endCall(effect.id).result.reject(effect.error)
      case 'reportReceipt':
        return this.#receiptEvents.report(effect.receipt)
      case 'dismissReceipt':
        return this.#receiptEvents.dismiss(effect.receipt)
    }
  }

  #sendByLink({ message, options }: Call, endpoint: Endpoint): void {
    const { id, to, channel, data, ttlMs } = message
    const userId = endpoint.access?.userId
    const receipt = { id, to, userId, channel, state: 'delivered' } as const

    const sending = this.#context.port
      .sendByLink(endpoint, data, { ...options, timeoutMs: ttlMs })
      .then(
        (via) => {
          this.dispatch({ kind: 'sent', id, via })
          this.#receiptEvents.report(receipt)
        },
        (error: WaypostError) => {
          this.#awaitingHandled.delete(id)
          this.dispatch({ kind: 'linkFailed', id, error })
        },
      )

    this.#awaitingHandled.set(id, { receipt, sending })
  }

  /** Rejects the caller's promise. The call itself goes on, because the message may yet arrive. */
  #timeOut({ message, options, result }: Call): void {
    const { id, to, userId } = message
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const cause = this.#context.host.edge.problem
    const lacksMailbox = to !== undefined && this.#lacksMailbox(to)
    const reason = lacksMailbox ? 'the peer has no mailbox yet' : cause?.message

    const subject =
      to === undefined
        ? `the user '${userId}' could not be looked up`
        : `neither the peer ${to} nor its mailbox confirmed the message`
    const explanation = reason ? ` (${reason})` : ''
    const problem = `${subject} within ${timeoutMs} ms${explanation}`
    const hint =
      'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'

    const error = new WaypostError('timeout', problem, { hint, cause })
    result.reject(Object.assign(error, { messageId: id }))
  }

  /** The machine names only calls that it has not ended yet. */
  #getCall(id: string): Call {
    return this.#calls.get(id) as Call
  }

  #endCall(id: string): Call {
    const call = this.#getCall(id)
    this.#calls.delete(id)
    call.ended.abort('ended')

    return call
  }
}

function summarize({ id, to, userId, channel, data }: Call['message']): MessageSummary {
  return { id, to, userId, channel, bytes: data.length }
}
