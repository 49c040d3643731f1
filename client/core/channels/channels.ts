// Named channels of one room, or of the client: typed messages, requests with replies, and messages
// that wait for a listener.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  type Cancel,
  CHANNEL_NAME_LENGTH_MAX,
  type ContentMessage,
  encodeMessage,
  MESSAGE_ID_BYTES,
  type MessageFlags,
  messageId,
  type Reply as ReplyMessage,
  type Request,
  readSentAtMs,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX, LINK_TTL_MS } from '../../../protocol/core/link/limits.ts'
import { POSITION_BYTES_MAX } from '../../../protocol/core/room/delivery/messages.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type {
  CallOptions,
  ChannelEvents,
  ChannelOptions,
  Contact,
  Receipt,
  RoomChannel,
  Schema,
  SendOptions,
  To,
} from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import { setDeadline } from '../base/deadline.ts'
import type { OpenHandle } from '../base/handles.ts'
import { type LoadOptions, loadCode } from '../base/lazy-code.ts'
import { cancellations, FAILED, isThenable, Listeners, report } from '../base/listeners.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import type { Endpoint } from '../base/types.ts'
import type { Handling } from '../link/peer-link.ts'
import { type ChannelMessage, type ChannelOwner, type ReceivedMessage, reject } from './messages.ts'
import { isList, sendToEach } from './recipients.ts'

/** A listener may throw to decline a request, but an uncaught error would end Node. */
function reportDeclined(error: unknown): typeof FAILED {
  const isOutsidePage = typeof document === 'undefined'
  return report(error, isOutsidePage)
}

interface SentRequest {
  /** The only endpoint whose reply is accepted. */
  readonly endpoint: Endpoint
  readonly number: number
  readonly sending: Promise<unknown>
}

interface Waiting {
  readonly endpoint: Endpoint
  readonly resolve: (reply: unknown) => void
  readonly reject: (error: unknown) => void
}

/**
 * A cancellation does not wait for slow listeners, so it can overtake its request. We remember this
 * many of them. A request whose cancellation has been forgotten is answered as usual.
 */
const EARLY_CANCELLATIONS_MAX = 1_000

/**
 * Identifies a peer's request. Without a number, the result is the prefix of all of the endpoint's
 * keys.
 */
const keyOf = ({ id, connectionId }: Endpoint, number: unknown = '') =>
  `${id} ${connectionId} ${number}`

/** Matches incoming replies to our requests, and sends our replies to the requests of peers. */
class Requests {
  readonly #owner: ChannelOwner
  readonly #waiting = new Map<number, Waiting>()
  /** The requests of peers that still need an answer. */
  readonly #unanswered = new Map<string, AbortController>()
  readonly #cancelledEarly = new BoundedMap<string, true>(EARLY_CANCELLATIONS_MAX)

  constructor(owner: ChannelOwner) {
    this.#owner = owner
  }

  /** Waits for the reply to a request that has been sent. */
  async waitForReply(
    { endpoint, number, sending }: SentRequest,
    { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions,
  ): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers<unknown>()
    const hint =
      'Check that the peer listens on a channel with this name, or allow more time with `timeoutMs`.'
    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      if (reason === 'timeout') {
        reject(new WaypostError(reason, `request: no answer within ${timeoutMs} ms`, { hint }))
      } else {
        reject(new WaypostError(reason, 'request: aborted', { cause: signal?.reason }))
      }
    })

    this.#waiting.set(number, { endpoint, resolve, reject })
    sending.catch(reject)

    try {
      return await promise
    } catch (error) {
      if (
        ['aborted', 'timeout'].includes((error as WaypostError).code) &&
        !this.#owner.cancelsSilently
      ) {
        this.#send(endpoint, { kind: 'cancel', requestNumber: number })
      }

      throw error
    } finally {
      cancelDeadline()
      this.#waiting.delete(number)
    }
  }

  settle({
    endpoint,
    requestNumber,
    hasFailed,
    value,
    handling,
  }: ReceivedMessage<ReplyMessage>): void {
    handling.finish()

    const request = this.#waiting.get(requestNumber)
    if (
      request?.endpoint.id !== endpoint.id ||
      request.endpoint.connectionId !== endpoint.connectionId
    ) {
      return this.#owner.dropped('stale')
    }

    if (!hasFailed) {
      request.resolve(value)
    } else {
      request.reject(
        new WaypostError('declined', 'request: the listener of the peer threw an error'),
      )
    }
  }

  /** Starts tracking a peer's request, and returns the signal for its listeners. */
  begin({ endpoint, requestNumber }: ReceivedMessage<Request>): AbortSignal {
    const key = keyOf(endpoint, requestNumber)
    const controller = new AbortController()

    if (this.#cancelledEarly.get(key)) {
      controller.abort()
    } else {
      this.#unanswered.set(key, controller)
    }

    return controller.signal
  }

  forget({ endpoint, requestNumber }: ReceivedMessage<Request>): void {
    this.#unanswered.delete(keyOf(endpoint, requestNumber))
  }

  cancel({ endpoint, requestNumber, handling }: ReceivedMessage<Cancel>): void {
    handling.finish()

    const key = keyOf(endpoint, requestNumber)
    if (this.#unanswered.has(key)) {
      this.#abort(key, 'aborted', 'the peer has stopped waiting for an answer')
    } else {
      this.#cancelledEarly.set(key, true)
    }
  }

  #abort(key: string, code: WaypostError['code'], problem: string): void {
    const reason = new WaypostError(code, problem, { hint: 'The request needs no answer.' })
    cancellations.add(reason)
    this.#unanswered.get(key)?.abort(reason)
    this.#unanswered.delete(key)
  }

  /** Replies to a request with the first listener result that is not undefined. */
  reply(message: ChannelMessage<unknown, Request>, results: readonly unknown[]): void {
    const { endpoint, requestNumber, signal } = message
    if (signal?.aborted) {
      return
    }

    this.forget(message)
    const reply = results.find((result) => result !== undefined && result !== FAILED)
    const hasFailed = reply === undefined && results.includes(FAILED)

    try {
      this.#send(endpoint, { kind: 'reply', requestNumber, hasFailed, value: reply })
    } catch (error) {
      // The listener returned something that cannot be sent, so the request fails.
      this.#send(endpoint, { kind: 'reply', requestNumber, hasFailed: true })
      reportDeclined(error)
    }
  }

  /**
   * Sends a reply or a cancellation. We do not know how long the peer will wait, so it gets the
   * maximum timeout that a link allows.
   */
  #send(to: Endpoint, body: ReplyMessage | Cancel): void {
    const bytes = encodeMessage(this.#owner.room, body)
    if (bytes.length > LINK_MESSAGE_BYTES_MAX - POSITION_BYTES_MAX) {
      throw new WaypostError(
        'too-large',
        `the reply has ${bytes.length} bytes, which is more than a message can hold`,
      )
    }

    // If the peer is gone, the request has already ended on its side.
    this.#owner
      .send(bytes, { to, timeoutMs: LINK_TTL_MS, isUnordered: true })
      .catch(() => this.#owner.dropped('no-such-member'))
  }

  endpointLeft(left: Endpoint): void {
    const prefix = keyOf(left)
    for (const { endpoint, reject } of this.#waiting.values()) {
      if (keyOf(endpoint) === prefix) {
        reject(new WaypostError('peer-unreachable', 'request: the peer left before it answered'))
      }
    }

    for (const key of this.#unanswered.keys()) {
      if (key.startsWith(prefix)) {
        this.#abort(key, 'peer-unreachable', 'the peer has left')
      }
    }
  }

  close(error: WaypostError): void {
    for (const { reject } of this.#waiting.values()) {
      reject(error)
    }

    for (const key of this.#unanswered.keys()) {
      this.#abort(key, 'closed', error.message)
    }
  }
}

/**
 * Maximum number of bytes that are buffered for channels without a listener, per peer and in total.
 * Further messages are rejected. The limit for one peer is smaller, so that a single peer cannot
 * fill the whole buffer.
 */
const WAITING_BYTES_OF_PEER_MAX = 20 * MIB
const WAITING_BYTES_MAX = 64 * MIB
/**
 * Peers can send to any channel name, and each name takes memory. For a channel that the
 * application has not opened, we therefore charge this size to the buffer limit of the peer that
 * first used it.
 */
const CHANNEL_BYTES = 8_192
/** Added to the size of each waiting message, to account for the memory of its bookkeeping. */
const WAITING_OVERHEAD_BYTES = 512

/** All calls wait for the same promise, so that messages stay in order while the code loads. */
const loadCompression = lazy(() => loadCode(() => import('./compression.ts')))

export const loadStreams = (options?: LoadOptions) =>
  loadCode(() => import('./streaming.ts'), options)

export class Channels<From extends Contact> {
  readonly #owner: ChannelOwner
  readonly byName = new Map<string, NamedChannel<From>>()
  readonly #requests: Requests
  /**
   * Request numbers start at a random value, so that a late reply that was meant for an earlier
   * page load matches none of our requests.
   */
  #lastRequest = Math.floor(Math.random() * 2 ** 32)
  #waitingBytes = 0
  /**
   * Maps each channel that the application has not opened to the peer that is charged for its
   * memory.
   */
  readonly #chargedTo = new Map<string, From>()
  readonly #waitingBytesOf = new Map<string, number>()
  /**
   * Messages whose listeners have not finished yet. They still occupy their link's flow control
   * window.
   */
  readonly #busy = new Set<Handling>()
  /** Number of the application's reliable messages whose `send()` has not settled. */
  unsent = 0
  /** Called when the application adds a listener to any channel. */
  declare onListen?: (event: string) => void

  constructor(owner: ChannelOwner) {
    this.#owner = owner
    this.#requests = new Requests(owner)
  }

  /** With a handle, the result is that handle's own view of the channel. */
  open<Message, Reply>(
    name: string,
    options: ChannelOptions<Message> = {},
    handle?: ChannelHandle,
  ): RoomChannel<Message, Reply, From> {
    checkOptions('channel', options, ['schema', 'compress'])

    const { schema, compress = false } = options
    if (typeof compress !== 'boolean') {
      throw new TypeError('channel: compress must be a boolean')
    }

    if (typeof name !== 'string') {
      throw new TypeError('channel: the name must be a string')
    }

    if (name === '' || name.length > CHANNEL_NAME_LENGTH_MAX) {
      throw new RangeError(`channel: the name must have 1 to ${CHANNEL_NAME_LENGTH_MAX} characters`)
    }

    const chargedTo = this.#chargedTo.get(name)
    if (chargedTo !== undefined) {
      this.#hold(chargedTo, -CHANNEL_BYTES)
    }

    this.#chargedTo.delete(name)
    const channel = this.#channel(name)
    channel.compresses ||= compress

    if (schema !== undefined && !handle?.signal.aborted) {
      // A message is validated once for all handles. A handle may replace its own schema, since
      // React components make one per render.
      if (
        schema !== channel.schema &&
        [...channel.validatesFor].some((other) => other !== handle)
      ) {
        throw new TypeError(
          `the channel '${name}' is already open with another \`schema\`; pass the same one each time`,
        )
      }

      channel.schema = schema

      if (handle && !channel.validatesFor.has(handle)) {
        handle.own(() => channel.validatesFor.delete(handle))
      }

      if (handle) {
        channel.validatesFor.add(handle)
      }
    }

    return (handle ? channel.viewOf(handle) : channel.api) as RoomChannel<Message, Reply, From>
  }

  receive(message: ChannelMessage<From>): void {
    switch (message.kind) {
      case 'message':
      case 'request':
        return this.#receiveContent(message)
      case 'reply':
        return this.#requests.settle(message)
      case 'cancel':
        return this.#requests.cancel(message)
      default:
        return reject(this.#owner, message, 'invalid')
    }
  }

  #receiveContent(message: ReceivedContent<From>): void {
    const { channel, via, from } = message
    this.#owner.tracer?.traceMessage(message, message.size, via)

    const named = this.admit(channel, from)
    if (named === undefined) {
      return this.#reject(message, 'overloaded')
    }

    if (message.kind === 'request') {
      message.signal = this.#requests.begin(message)
    }

    named.receive(message)
  }

  #reject(message: ReceivedContent<From>, reason: Rejection): void {
    if (message.kind === 'request') {
      this.#requests.forget(message)
    }

    reject(this.#owner, message, reason)

    if (reason === 'overloaded') {
      this.#owner.overflowed?.(message)
    }
  }

  /**
   * Returns the channel that a peer has named. Returns undefined if it is new, and the peer has
   * used up its buffer limit.
   */
  admit(name: string, from: From): NamedChannel<From> | undefined {
    if (!this.byName.has(name)) {
      if (!this.#hold(from, CHANNEL_BYTES)) {
        return undefined
      }

      this.#chargedTo.set(name, from)
    }

    return this.#channel(name)
  }

  /** Ends the unanswered requests to and from the endpoint. */
  endpointLeft(endpoint: Endpoint): void {
    this.#requests.endpointLeft(endpoint)
  }

  close(error: WaypostError): void {
    this.#requests.close(error)

    // Release the flow control window, because other rooms use the same links and must not wait for
    // this room's listeners.
    if (this.#owner.room !== '') {
      for (const handling of this.#busy) {
        handling.finish()
      }
    }
  }

  #channel(name: string): NamedChannel<From> {
    const known = this.byName.get(name)
    if (known !== undefined) {
      return known
    }

    const calls: ChannelCalls<From> = {
      send: (message: unknown, options?: AddressedOptions<To | readonly To[]>) =>
        this.#send(name, message, options) as never,
      request: (message, options) => this.#request(name, message, options),
      open: async (options) => (await loadStreams()).openStream(this.#owner, name, options),
      sendFile: async (file: Blob, options?: object) =>
        (await loadStreams()).sendFile(this.#owner, name, file, options) as never,
    }

    const channel = new NamedChannel<From>(calls, {
      reply: (message, results) => this.#requests.reply(message, results),
      hold: (from, bytes) => this.#hold(from, bytes),
      busy: this.#busy,
      onListen: (event) => this.onListen?.(event),
      isClosed: () => this.#owner.isClosed === true,
      reject: (message, reason) => this.#reject(message, reason),
    })

    this.byName.set(name, channel)
    return channel
  }

  /**
   * Reserves space for waiting messages, or releases it if `bytes` is negative. Returns false if
   * there is not enough space.
   */
  #hold({ id }: From, bytes: number): boolean {
    const ofPeer = (this.#waitingBytesOf.get(id) ?? 0) + bytes
    if (ofPeer > WAITING_BYTES_OF_PEER_MAX || this.#waitingBytes + bytes > WAITING_BYTES_MAX) {
      return false
    }

    this.#waitingBytes += bytes

    if (ofPeer > 0) {
      this.#waitingBytesOf.set(id, ofPeer)
    } else {
      this.#waitingBytesOf.delete(id)
    }

    return true
  }

  #send(channel: string, message: unknown, options?: AddressedOptions<To | readonly To[]>) {
    if (!isList(options?.to)) {
      return this.#sendOne(channel, message, options as AddressedOptions<To>)
    }

    return sendToEach(options.to, async (to) => {
      const receipt = await this.#sendOne(channel, message, { ...options, to })
      return { ...receipt, to }
    })
  }

  /**
   * The id is made first, so that the caller has it at once. Invalid options, even null, must
   * reject the promise instead of throwing.
   */
  #sendOne(channel: string, message: unknown, options: AddressedOptions<To> = {}) {
    const isCounted = options?.reliable !== false
    const counted = isCounted ? 1 : 0
    const id = newMessageId({
      isForAllEndpoints: !(options?.to as Partial<Endpoint> | undefined)?.connectionId,
      wantsReceipt: isCounted && this.#owner.wantsReceipts === true,
    })
    const idText = toBase64url(id)
    const send = async (): Promise<Receipt> => {
      checkSendOptions('send', options, this.#owner.extraSendOptions)
      this.#owner.checkRight(options.to)

      const bytes = encodeMessage(this.#owner.room, {
        kind: 'message',
        channel,
        id,
        value: message,
        isCompressed: false,
      })

      checkSize('send', bytes, options)
      this.unsent += counted

      const sending = this.#transmit(channel, bytes, options, id, channel)
      this.#owner.tracer?.traceMessage({ kind: 'message', channel, id }, bytes.length, sending)

      const via = await sending.finally(() => {
        this.unsent -= counted
      })
      return { id: idText, via }
    }

    return Object.assign(send(), { id: idText })
  }

  async #request(
    channel: string,
    message: unknown,
    options: SendOptions & { readonly to: To } = {} as never,
  ): Promise<unknown> {
    checkSendOptions('request', options)
    this.#owner.checkRight(options.to)

    if (options.to === undefined) {
      throw new TypeError('request: `to` is missing; name a peer')
    }

    const endpoint = this.#owner.endpointOf(options.to)
    const number = ++this.#lastRequest
    const id = newMessageId({ isForAllEndpoints: false, wantsReceipt: false })
    const bytes = encodeMessage(this.#owner.room, {
      kind: 'request',
      channel,
      id,
      value: message,
      isCompressed: false,
      requestNumber: number,
    })

    checkSize('request', bytes, options)
    const sending = this.#transmit(channel, bytes, {
      ...options,
      to: endpoint,
    })
    this.#owner.tracer?.traceMessage({ kind: 'request', channel, id }, bytes.length, sending)

    return this.#requests.waitForReply({ endpoint, number, sending }, options)
  }

  #transmit(
    name: string,
    ...args: Parameters<ChannelOwner['send']>
  ): ReturnType<ChannelOwner['send']> {
    const channel = this.#channel(name)
    return channel.compresses
      ? loadCompression().then((code) => code.sendCompressed(this.#owner, channel, ...args))
      : this.#owner.send(...args)
  }
}

type AddressedOptions<Recipients> = SendOptions & { readonly to?: Recipients }

type ChannelCalls<From> = Omit<RoomChannel<unknown, unknown, From>, 'on'>

type ReceivedContent<From> = ChannelMessage<From, ContentMessage>

interface ChannelPort<From> {
  reply(message: ChannelMessage<From, Request>, results: readonly unknown[]): void
  hold(from: From, bytes: number): boolean
  readonly busy: Set<Handling>
  onListen(event: string): void
  isClosed(): boolean
  reject(message: ReceivedContent<From>, reason: Rejection): void
}

interface WaitingMessage<From> {
  readonly message: ReceivedContent<From>
  /**
   * The schema that is validating the message, or has validated it. Null until validation begins.
   */
  schema: Schema<unknown> | undefined | null
  /** The result of validation. Undefined while an asynchronous schema is still running. */
  checked?: Validation | undefined
  /**
   * How many bytes the message counts against the buffer limits. Undefined until it has to wait for
   * a listener.
   */
  cost?: number
}

type ChannelHandle = Pick<OpenHandle, 'signal' | 'guard' | 'own'>

class NamedChannel<From> {
  readonly api: RoomChannel<unknown, unknown, From>
  schema: Schema<unknown> | undefined
  /**
   * Once set, this stays set, because an uncompressed message could otherwise overtake one that is
   * being compressed.
   */
  compresses: boolean | undefined
  /** The open handles that have asked for the schema. */
  readonly validatesFor = new Set<ChannelHandle>()
  readonly #views = new WeakMap<ChannelHandle, NamedChannel<From>['api']>()
  readonly #port: ChannelPort<From>
  readonly listeners = new Listeners<ChannelEvents<unknown, unknown, From>>('channel', [
    'message',
    'stream',
    'file',
    'receipt',
  ])
  /** Undefined until the first stream or file arrives. See waiting-streams.ts. */
  streams: { deliver(): void } | undefined
  /**
   * In order of arrival: messages that wait for a listener, for their schema, or for an earlier
   * message.
   */
  readonly #waiting = new Set<WaitingMessage<From>>()
  /**
   * Waiting messages that have passed validation and still occupy their link's flow control window.
   */
  readonly #inWindow = new Set<WaitingMessage<From>>()
  #isDelivering = false

  constructor(calls: ChannelCalls<From>, port: ChannelPort<From>) {
    this.#port = port
    this.api = {
      ...calls,
      on: (event, listener) => {
        const remove = this.listeners.add(event, listener)
        port.onListen(event)

        // The site may be unreachable by the time a transfer begins. If this download fails, the
        // transfer repeats it.
        if (event === 'stream' || event === 'file') {
          loadStreams().catch(() => {})
        }

        // Deliver in a microtask, because the caller of `on()` may not be ready until the call has
        // returned.
        queueMicrotask(() => {
          this.streams?.deliver()
          this.#deliverMessages()
        })

        return remove
      },
    }
  }

  /** Returns a copy of `api` whose listeners and pending calls end with the handle. */
  viewOf(handle: ChannelHandle): NamedChannel<From>['api'] {
    const on: typeof this.api.on = (event, listener) =>
      // The listener is copied with `bind`, because another handle may add the same function.
      handle.own(
        this.api.on(
          event,
          typeof listener === 'function' ? (listener.bind(undefined) as never) : listener,
        ),
      )

    const view =
      this.#views.get(handle) ??
      handle.guard({ ...this.api, on }, { send: 1, request: 1, open: 0, sendFile: 1 })
    this.#views.set(handle, view)

    return view
  }

  receive(message: ReceivedContent<From>): void {
    const waiting = { message, schema: null }
    this.#waiting.add(waiting)

    if (!this.listeners.has('message')) {
      message.handling.unheard?.(() => this.#reject(waiting, 'overloaded'))
    }

    // A transport that stores messages limits only their compressed size, so they stay compressed
    // until a listener can take them.
    if (message.handling.isStored && message.isCompressed) {
      this.#deliverMessages()
    } else {
      this.#check(waiting)
    }
  }

  #check(waiting: WaitingMessage<From>): void {
    const { schema } = this
    const done = (checked: Validation) => {
      if (waiting.schema !== schema) {
        return
      }

      waiting.checked = checked

      if (checked.issues !== undefined) {
        this.#reject(waiting, 'invalid')
      } else if (waiting.cost === undefined) {
        this.#inWindow.add(waiting)
      }

      this.#deliverMessages()
    }

    waiting.schema = schema
    waiting.checked = undefined

    const { message } = waiting
    const check = (value: unknown) => validate(schema, value)
    const result = message.isCompressed
      ? loadCode(loadCompression, { retryWhile: () => !this.#port.isClosed() })
          .catch(() => undefined) // The channel has closed.
          .then((code) => code?.validateCompressed(message, check) ?? {})
      : check(message.value)

    if (result instanceof Promise) {
      void result.then(done)
    } else {
      done(result)
    }
  }

  /** Buffers the message until the first listener is added. */
  #buffer(waiting: WaitingMessage<From>): void {
    const { from, size, handling } = waiting.message
    this.#inWindow.delete(waiting)

    if (handling.isStored) {
      return
    }

    const cost = size + WAITING_OVERHEAD_BYTES
    if (!this.#port.hold(from, cost)) {
      return this.#reject(waiting, 'overloaded')
    }

    waiting.cost = cost

    // Release the message from the link's window, so that a channel without a listener cannot fill
    // the window and block all other channels.
    handling.finish()
  }

  #reject(waiting: WaitingMessage<From>, reason: Rejection): void {
    this.#remove(waiting)
    this.#port.reject(waiting.message, reason)
  }

  #remove(waiting: WaitingMessage<From>): void {
    this.#waiting.delete(waiting)
    this.#inWindow.delete(waiting)

    if (waiting.cost !== undefined) {
      this.#port.hold(waiting.message.from, -waiting.cost)
    }
  }

  #deliverMessages(): void {
    if (this.#isDelivering) {
      return
    }

    this.#isDelivering = true

    for (const waiting of this.#waiting) {
      if (!this.listeners.has('message') || this.#port.isClosed()) {
        break
      }

      // The application may have opened the channel with its schema only after the message arrived.
      if (waiting.schema !== this.schema) {
        this.#check(waiting)
      }

      if (waiting.checked === undefined) {
        break
      }

      if (!this.#waiting.has(waiting)) {
        continue
      }

      this.#remove(waiting)
      this.#deliver(waiting.message, waiting.checked.value)
    }

    if (!this.listeners.has('message')) {
      for (const waiting of this.#inWindow) {
        this.#buffer(waiting)
      }
    }

    this.#isDelivering = false
  }

  #deliver(message: ReceivedContent<From>, value: unknown): void {
    const { from, to, via, id, handling } = message
    let { signal } = message
    if (signal?.aborted) {
      return handling.finish()
    }

    handling.accept()

    const isRequest = message.kind === 'request'
    const results = this.listeners.emitWith(isRequest ? reportDeclined : report, 'message', value, {
      from,
      via,
      to,
      id: toBase64url(id),
      sentAt: new Date(readSentAtMs(id)),
      // Few listeners of plain messages read the signal, so theirs is created on demand.
      get signal() {
        signal ??= new AbortController().signal
        return signal
      },
    })

    if (!isRequest && !results.some(isThenable)) {
      return handling.finish()
    }

    this.#port.busy.add(handling)
    void Promise.all(results).then((results) => {
      this.#port.busy.delete(handling)
      handling.finish()

      if (isRequest) {
        this.#port.reply(message, results)
      }
    })
  }
}

interface Validation {
  readonly value?: unknown
  readonly issues?: unknown
}

/**
 * A schema that throws is a bug in the application. It is reported, and the message counts as
 * invalid.
 */
function validate(
  schema: Schema<unknown> | undefined,
  value: unknown,
): Validation | Promise<Validation> {
  if (schema === undefined) {
    return { value }
  }

  const failed = (error: unknown) => ({ issues: report(error) })
  try {
    const result = schema['~standard'].validate(value) as Validation | PromiseLike<Validation>
    return isThenable(result)
      ? Promise.resolve(result as PromiseLike<Validation>).catch(failed)
      : result
  } catch (error) {
    return failed(error)
  }
}

function checkSize(what: string, { length }: Uint8Array, { reliable }: SendOptions): void {
  const max = reliable === false ? DATAGRAM_BYTES_MAX : LINK_MESSAGE_BYTES_MAX - POSITION_BYTES_MAX
  if (length > max) {
    throw new WaypostError(
      'too-large',
      `${what}: the message has ${length} bytes; ${max} are allowed`,
    )
  }
}

function newMessageId(flags: MessageFlags): Uint8Array {
  const randomBytes = crypto.getRandomValues(new Uint8Array(MESSAGE_ID_BYTES))
  return messageId(randomBytes, wallClockMs(), flags)
}

function checkSendOptions(what: string, options: SendOptions, more: readonly string[] = []): void {
  checkOptions(what, options, ['to', 'timeoutMs', 'signal', 'priority', 'reliable', ...more])
  checkChoice(`${what}: priority`, options.priority ?? 'normal', PRIORITIES)

  const { signal } = options
  if (signal?.aborted) {
    throw new WaypostError('aborted', `${what}: aborted`, { cause: signal.reason })
  }
}
