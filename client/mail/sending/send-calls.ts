// Carries out this tab's calls of `send()`. It finds each message's recipient, and performs the
// effects of the machine in protocol/mail/routing.ts, which chooses between the outbox and a link,
// and decides how each call ends. mail.ts passes the leader's reports to `dispatch`.

import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { hasPendingKey } from '../../../protocol/features/users/pins.ts'
import { MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import {
  type MessageSummary,
  type RoutingEffect,
  type RoutingInput,
  RoutingMachine,
} from '../../../protocol/mail/routing.ts'
import {
  type Endpoint,
  getAccount,
  MachineRunner,
  nowMs,
  parseRecipient,
  type RoutedMessage,
  type RouterPort,
  sendAbortedError,
  type Via,
  within,
} from '../../host/index.ts'
import { isTemporaryLookupError, OrderedTasks, type TabContext } from '../context.ts'
import type { OutgoingMail, UnaddressedMail } from '../tabs/messages.ts'
import { createOwnCopy } from './outbox.ts'
import { PeerProbes } from './peer-probes.ts'
import type { ReceiptEvents } from './receipts.ts'

/**
 * How long `send` waits for the lookup. For a user with a pin, `userLookups.find` gives up on a
 * slow directory sooner than this, and answers from the pin.
 */
const LOOKUP_WAIT_MS = 3_000

type SendOptions = RoutedMessage['options']

type RecipientName =
  { readonly kind: 'user'; readonly id: string } | { readonly kind: 'peer'; readonly id: PeerId }

interface Recipient {
  readonly to: PeerId
  readonly userId: string
  /** The user's earlier identities. Mail that is queued for them is redirected. */
  readonly formerIds: readonly PeerId[]
}

interface Call {
  /** A message to a user has no `to` until someone has looked up that user's peer id. */
  message: OutgoingMail | UnaddressedMail
  readonly options: SendOptions
  readonly result: PromiseWithResolvers<Via>
  /** Aborted when the message has left or failed. */
  readonly ended: AbortController
}

export class SendCalls {
  readonly probes: PeerProbes
  readonly #context: TabContext
  readonly #receiptEvents: ReceiptEvents
  readonly #lacksMailbox: (peer: PeerId) => boolean
  readonly #machine: RoutingMachine<Endpoint>
  readonly #runner: MachineRunner<RoutingInput<Endpoint>, RoutingEffect<Endpoint>>
  readonly #calls = new Map<string, Call>()
  readonly #queues = { user: new OrderedTasks(), peer: new OrderedTasks() }

  constructor(
    context: TabContext,
    receiptEvents: ReceiptEvents,
    lacksMailbox: (peer: PeerId) => boolean,
  ) {
    this.#context = context
    this.#receiptEvents = receiptEvents
    this.#lacksMailbox = lacksMailbox
    this.probes = new PeerProbes(context, (peer) => this.dispatch({ kind: 'peerLacksMail', peer }))

    this.#machine = new RoutingMachine<Endpoint>({
      findEndpoint: (message) => findLoggedInEndpoint(context.channels, message),
      lacksMail: (endpoint) => this.probes.lacksMail(endpoint),
      lacksMailbox,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  async send(request: RoutedMessage, deadlineMs: number): Promise<Via> {
    const name = toRecipientName(request.to)

    // We look up the recipient at once, but lookups finish in any order. Until a user has been
    // looked up, we cannot tell whether a user id and a peer id mean the same recipient. So a
    // message is routed after the earlier ones to the same name, and to any name of the other kind.
    const begun = this.#begin(request, name, deadlineMs)
    const earlierOfOtherKind = this.#queues[name.kind === 'user' ? 'peer' : 'user'].settled()
    const routed = this.#queues[name.kind].run(name.id, async () => {
      await earlierOfOtherKind
      await this.#route(await begun, request)
    })
    const sent = begun.then((call) => call.result.promise)

    // The call can fail or time out before it is routed, so we wait for both together.
    const [via] = await Promise.all([sent, routed])
    return via
  }

  dispatch(input: RoutingInput<Endpoint>): void {
    this.#runner.dispatch(input)
  }

  /** Tells a new leader what to send. */
  reportToNewLeader(): void {
    this.probes.reportToNewLeader()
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
    this.#throwIfStopped(signal)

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

  /** Throws if the client has closed, or the message was aborted before it began. */
  #throwIfStopped(signal: AbortSignal | undefined): void {
    this.#context.host.signal.throwIfAborted()

    if (signal?.aborted) {
      throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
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
    const { channels } = this.#context
    const targetTab = findNamedTab(channels, request.to)

    // Unless a tab was named, the route depends on whether a connected recipient runs mail.
    const endpoint = findLoggedInEndpoint(channels, summarize(message))
    if (targetTab === undefined && endpoint !== undefined) {
      await this.probes.ask(endpoint)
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

    // The copy is a little larger than the message, because it names the recipient. The size limit
    // leaves room for that, so every message that can be mailed can also be copied.
    const message = { ...summarize(copy), bytes: original.data.length }
    this.dispatch({ kind: 'mailCopy', message })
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
  const { id, to, userId, channel, data, keepForNextLogin } = message
  return { id, to, userId, channel, keepForNextLogin, bytes: data.length }
}

/** This device's other tabs see the copy just as our other devices do, as mail from ourselves. */
function showInOtherTabs({ host, users, tabs }: TabContext, copy: OutgoingMail): void {
  const sender = { from: host.self.id, userId: users.userId }
  const { id, data } = copy

  tabs.post({ kind: 'deliver', mail: { ...sender, id, data, via: 'mailbox', isStored: false } })
}

// ---- finding the recipient ----------------------------------------------------------------------

/** Throws unless this is someone who can receive mail. */
function toRecipientName(to: RoutedMessage['to']): RecipientName {
  const { id, userId } = parseRecipient(to)
  if (userId === SERVER_USER_ID) {
    throw new WaypostError('not-allowed', "the application's server receives no mail", {
      hint: 'Call your server over HTTP instead.',
    })
  }

  // `parseRecipient` has made sure that there is one of the two ids.
  return id === undefined ? { kind: 'user', id: userId as string } : { kind: 'peer', id }
}

/** Resolves to undefined if the lookup has to be repeated later. */
function findUser(
  context: TabContext,
  userId: string,
  signal: AbortSignal | undefined,
  deadlineMs: number,
): Promise<Recipient | undefined> {
  // Even a call whose time is up gets a moment, in which a cached answer can arrive.
  const remainingMs = Math.max(1, Math.ceil(deadlineMs - nowMs()))
  const waitMs = Math.min(LOOKUP_WAIT_MS, remainingMs)
  const lookUpOrPostpone = () => withDeadline(lookUp(context, userId), waitMs, () => undefined)

  // A slow lookup is no error, so we give `within` no timeout. It only rejects if the call is
  // aborted or the client closes.
  const signals = { signal, closed: context.host.signal }
  return within(`looking up the user '${userId}'`, signals, lookUpOrPostpone)
}

async function lookUp(context: TabContext, userId: string): Promise<Recipient | undefined> {
  const { channels, users, userLookups } = context

  try {
    const user = await userLookups.find(userId)
    return { to: user.id, userId, formerIds: user.previousIds }
  } catch (refusal) {
    if (isTemporaryLookupError(refusal)) {
      return undefined
    }

    // The directory will not name this user's identity, for example because the user has only ever
    // had temporary ones. Waiting would not help, so any peer of that user in a room will do. If
    // the user has a pin, it must match, and no new key may be waiting for approval.
    const member = channels.findEndpoint({ userId })
    const pin = users.pins.table.get(userId)
    const isTrusted = pin === undefined || (pin.id === member?.id && !hasPendingKey(pin))
    if (member === undefined || !isTrusted) {
      throw refusal
    }

    return { to: member.id, userId, formerIds: [] }
  }
}

/** Returns the tab that the application has named by its connection id, if it is connected. */
function findNamedTab(channels: RouterPort, to: RoutedMessage['to']): Endpoint | undefined {
  const { connectionId } = parseRecipient(to)
  if (connectionId === undefined) {
    return undefined
  }

  const endpoint = channels.findEndpoint(to)
  return endpoint?.connectionId === connectionId ? endpoint : undefined
}

/**
 * Returns the recipient's connected endpoint, if there is one. For a message to a user, the
 * endpoint must also be logged in as that user, because a device that the user has removed still
 * has the user's peer id.
 */
function findLoggedInEndpoint(
  channels: RouterPort,
  { to, userId }: MessageSummary,
): Endpoint | undefined {
  if (to === undefined) {
    return undefined
  }

  const endpoint = channels.findEndpoint(to)
  if (userId === undefined) {
    return endpoint
  }

  return endpoint?.access?.userId === userId ? endpoint : undefined
}
