// Carries out this tab's calls of `send()`. It finds each message's recipient, and performs the
// effects of the machine in protocol/mail/routing.ts, which chooses between the outbox and a link,
// and decides how each call ends.
//
// The outbox runs in the leader, whose reports mail.ts passes to `dispatch`.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import {
  type MessageSummary,
  type RoutingEffect,
  type RoutingInput,
  RoutingMachine,
} from '../../protocol/mail/routing.ts'
import { type Endpoint, MachineRunner, type Via } from '../core/index.ts'
import { getAccount, type RoutedMessage, sendAbortedError } from '../core/internals.ts'
import { findUser } from './find-user.ts'
import { createOwnCopy, showInOtherTabs } from './own-copy.ts'
import type { ReceiptEvents } from './receipt-events.ts'
import { type RecipientName, SendOrder } from './send-order.ts'
import { findLoggedInEndpoint, findNamedTab, toRecipientName } from './send-recipient.ts'
import type { TabContext } from './tab-context.ts'
import type { OutgoingMail, UnaddressedMail } from './tab-messages.ts'

/** How many cancelled messages this tab remembers. */
const CANCELLED_MAX = 1_024

type SendOptions = RoutedMessage['options']

interface Call {
  /** A message to a user has no `to` until someone has looked up that user's peer id. */
  message: OutgoingMail | UnaddressedMail
  readonly options: SendOptions
  readonly result: PromiseWithResolvers<Via>
  /** Aborted when the message has left or failed. */
  readonly ended: AbortController
}

export class SendCalls {
  readonly #context: TabContext
  readonly #receiptEvents: ReceiptEvents
  readonly #lacksMailbox: (peer: PeerId) => boolean
  readonly #machine: RoutingMachine<Endpoint>
  readonly #runner: MachineRunner<RoutingInput<Endpoint>, RoutingEffect<Endpoint>>
  readonly #calls = new Map<string, Call>()
  readonly #order = new SendOrder()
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
      findEndpoint: (message) => findLoggedInEndpoint(context.channels, message),
      lacksMail: (endpoint) => context.probes.lacksMail(endpoint),
      lacksMailbox,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  async send(request: RoutedMessage, deadlineMs: number): Promise<Via> {
    const name = toRecipientName(request.to)

    // We look up the recipient at once. Lookups finish in any order, so `#order` delays the routing
    // until the earlier messages to this recipient have been routed.
    const begun = this.#begin(request, name, deadlineMs)
    const routed = this.#order.run(name, async () => this.#route(await begun, request))
    const sent = begun.then((call) => call.result.promise)

    // The call can fail or time out before it is routed, so we wait for both together.
    const [via] = await Promise.all([sent, routed])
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
  reportToNewLeader(): void {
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

    // The leader has the user's former identities, and has redirected their mail already.
    const { copyToSelf, ...fields } = call.message
    call.message = { ...fields, to, formerIds: [] }

    // The leader mails the copy to our other devices, which leaves only this device's tabs to us.
    if (copyToSelf) {
      showInOtherTabs(this.#context, createOwnCopy(this.#context.host, call.message))
    }

    this.dispatch({ kind: 'recipientFound', id, to })
  }

  // ---- starting a call --------------------------------------------------------------------------

  /** Finds the recipient, and starts the call's timeout. */
  async #begin(request: RoutedMessage, name: RecipientName, deadlineMs: number): Promise<Call> {
    const { channels } = this.#context
    const { channel, data, options } = request
    const { priority = 'normal', ttlMs = MAIL_TTL_MS, copyToSelf, signal } = options
    const keepForNextLogin = options.keepForNextLogin ?? this.#keepsForNextLoginByDefault()

    // This is undefined if the user could not be looked up in time. The message then carries only
    // the user id, and the leader repeats the lookup and reports to `setRecipient`.
    const recipient =
      name.kind === 'user'
        ? await findUser(this.#context, name.id, signal, deadlineMs)
        : { to: name.id, userId: undefined, formerIds: [] }

    // We need only the check, which throws the error of `send()` for an invalid recipient.
    if (recipient !== undefined) {
      channels.checkAndFindEndpoint(recipient.to)
    }

    const id = toBase64url(request.id)
    this.#throwIfStopped(id, signal)

    // Our own copy names the recipient, so without one we leave making it to the leader.
    const address = recipient ?? { userId: name.id, copyToSelf: copyToSelf === true }
    const message = { ...address, id, channel, data, priority, ttlMs, keepForNextLogin }
    const call = this.#register(message, options)
    this.dispatch({ kind: 'begin', message: summarize(message), deadlineMs })

    return call
  }

  /**
   * `keepForNextLogin` lets us encrypt to a user's long-term key if the edge says that the user has
   * no device. A lying edge could thus take away forward secrecy. So the option is on by default
   * only if the application's server knows the users' secrets anyway.
   */
  #keepsForNextLoginByDefault(): boolean {
    return getAccount(this.#context.host).login?.hasServerSecret ?? false
  }

  /** Throws if the client has closed, or the message was aborted or cancelled before it began. */
  #throwIfStopped(id: string, signal: AbortSignal | undefined): void {
    this.#context.host.signal.throwIfAborted()

    if (signal?.aborted) {
      throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    }

    const cancellation = this.#cancelled.get(id)
    if (cancellation !== undefined) {
      throw cancellation
    }
  }

  #register(message: OutgoingMail | UnaddressedMail, options: SendOptions): Call {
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
  async #route(call: Call, request: RoutedMessage): Promise<void> {
    const { message, options } = call
    const { channels, probes } = this.#context
    const targetTab = findNamedTab(channels, request.to)

    // Unless a tab was named, the route depends on whether a connected recipient runs mail.
    const endpoint = findLoggedInEndpoint(channels, summarize(message))
    if (targetTab === undefined && endpoint !== undefined) {
      await probes.ask(endpoint)
    }

    if (call.ended.signal.aborted) {
      return
    }

    this.dispatch({ kind: 'route', id: message.id, targetTab })

    if (options.copyToSelf && message.to !== undefined) {
      this.#copyToSelf(message, options)
    }
  }

  /** Shows a sent message in this device's other tabs, and mails a copy to our other devices. */
  #copyToSelf(original: OutgoingMail, options: SendOptions): void {
    const { host } = this.#context
    const copy = createOwnCopy(host, original)
    showInOtherTabs(this.#context, copy)

    this.#register(copy, options).result.promise.catch((error: WaypostError) => {
      // Our own identity is unreachable if this is its only device, and then no copy is needed.
      const hasOtherDevices = error.code !== 'peer-unreachable'
      if (hasOtherDevices) {
        host.report.failure('copying mail')(error)
      }
    })

    this.dispatch({ kind: 'mailCopy', message: summarize(copy) })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoutingEffect<Endpoint>): void {
    const { toLeader } = this.#context

    switch (effect.kind) {
      case 'mail':
        return toLeader({ kind: 'send', mail: this.#getCall(effect.id).message })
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
        return this.#receiptEvents.enqueue(effect.receipt)
      case 'dismissReceipt':
        return this.#receiptEvents.settle(effect.receipt)
    }
  }

  /** The link keeps trying for the message's whole lifetime, even after `send()` has timed out. */
  #sendByLink({ message, options }: Call, endpoint: Endpoint): void {
    const { id, to, channel, data, ttlMs } = message
    const userId = endpoint.access?.userId

    this.#context.channels.sendByLink(endpoint, data, { ...options, timeoutMs: ttlMs }).then(
      (via) => {
        this.dispatch({ kind: 'sent', id, via })
        this.#receiptEvents.enqueue({ id, to, userId, channel, state: 'delivered' })
      },
      (error: WaypostError) => this.dispatch({ kind: 'linkFailed', id, error }),
    )
  }

  /** Rejects the caller's promise. The call itself goes on, because the message may yet arrive. */
  #timeOut({ message, options, result }: Call): void {
    const { id, to, userId } = message
    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const edgeError = this.#context.host.edge.problem
    const lacksMailbox = to !== undefined && this.#lacksMailbox(to)
    const reason = lacksMailbox ? 'the peer has no mailbox yet' : edgeError?.message

    const whatFailed =
      to === undefined
        ? `the user '${userId}' could not be looked up`
        : `neither the peer ${to} nor its mailbox confirmed the message`
    const reasonSuffix = reason ? ` (${reason})` : ''
    const problem = `${whatFailed} within ${timeoutMs} ms${reasonSuffix}`
    const hint =
      'The client keeps trying, so do not send it again. A `receipt` event reports the outcome.'

    const error = new WaypostError('timeout', problem, { hint, cause: edgeError })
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

function summarize(message: OutgoingMail | UnaddressedMail): MessageSummary {
  const { id, to, userId, channel, data } = message
  return { id, to, userId, channel, bytes: data.length }
}
