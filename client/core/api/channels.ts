// Named channels of one room, or of the client: typed messages, requests with replies, and messages that wait for a listener.

import { WaypostError } from '../../../protocol/core/errors.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/negotiation/limits.ts'
import { PRIORITIES } from '../../../protocol/core/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/wire/base64url.ts'
import { encodeCbor } from '../../../protocol/core/wire/cbor.ts'
import { checkChoice, checkDuration, checkOptions } from '../options.ts'
import type { Tab } from '../types.ts'
import type { ChannelMessage, ChannelOwner } from './channel-owner.ts'
import { isThenable, Listeners } from './listeners.ts'
import type { Requests } from './requests.ts'
import type { IncomingStream } from './transfers.ts'
import type {
  ByteStream,
  ChannelEvents,
  ChannelOptions,
  Limits,
  MailOptions,
  MailReceipt,
  Receipt,
  RoomChannel,
  Schema,
  SendOptions,
  To,
  Transfer,
} from './types.ts'

/** Characters of a channel's name, which each message carries. Above this: RangeError. */
const NAME_LENGTH_MAX = 128
/** Channels whose names begin so are the client's own. */
const RESERVED = 'waypost/'
/** Random, so that a sender's tabs need not agree. */
const MESSAGE_ID_BYTES = 16
/** Messages of a channel that wait for its first listener. Above this, the oldest is dropped. */
const WAITING_MESSAGES_MAX = 100
/** Bytes of all messages that wait for a first listener. Above this, new messages are dropped. */
const WAITING_BYTES_MAX = 16 * 2 ** 20

/** Streams and files of a channel that wait for its first listener. Above this, new ones are refused. */
const WAITING_STREAMS_MAX = 16
/** Channels of one room. Peers may write to any name, so above this, messages for further names are dropped. */
const CHANNELS_MAX = 1_000
/** The longest `ttlMs`. No mailbox keeps a message for more than 30 days. */
const TTL_MAX_MS = 30 * 24 * 3_600_000
const TRANSFER_OPTIONS = ['to', 'timeoutMs', 'signal', 'onProgress']

/**
 * Messages have these values after the room's name:
 *
 * - a message: channel, id, message
 * - a request: channel, id, message, number
 * - a reply: number, reply. If the listener failed: number alone.
 */
export class Channels<From> {
  readonly #owner: ChannelOwner
  readonly #channels = new Map<string, NamedChannel<From>>()
  /** Loads with the first request, ours or a peer's. */
  #requests: Promise<Requests> | undefined
  /** By message id, the channel that sent it. */
  readonly #mailed = new Map<string, string>()
  /** Begins at random, so that a late reply to an earlier page answers nothing. */
  #lastRequest = Math.floor(Math.random() * 2 ** 32)
  #waitingBytes = 0
  /** Number of reliable messages of the application whose `send()` has not settled. */
  unsent = 0

  constructor(owner: ChannelOwner) {
    this.#owner = owner
  }

  open<Message, Reply>(
    name: string,
    options: ChannelOptions<Message> = {},
  ): RoomChannel<Message, Reply, From> {
    checkOptions('channel', options, ['schema'])
    if (typeof name !== 'string') throw new TypeError('channel: the name must be a string')
    if (name === '' || name.length > NAME_LENGTH_MAX)
      throw new RangeError(`channel: the name must have 1 to ${NAME_LENGTH_MAX} characters`)
    if (name.startsWith(RESERVED))
      throw new RangeError(`channel: names that begin with ${RESERVED} are reserved`)
    const channel = this.#channel(name)
    channel.schema = options.schema ?? channel.schema
    return channel.api as RoomChannel<Message, Reply, From>
  }

  /** A channel that applications cannot open. */
  openReserved(name: string): RoomChannel<unknown, unknown, From> {
    return this.#channel(RESERVED + name).api
  }

  /**
   * Returns a promise while the message waits for a listener, or a listener works on it. The mailbox keeps a mailed message until this
   * promise settles.
   */
  receive(message: ChannelMessage<From>): Promise<unknown> | undefined {
    const [channel, id] = message.values
    if (typeof channel === 'number')
      return void this.#openRequests().then((requests) => requests.settle(message))
    const isWellFormed = typeof channel === 'string' && channel.length <= NAME_LENGTH_MAX
    if (!isWellFormed || !(id instanceof Uint8Array) || id.length !== MESSAGE_ID_BYTES)
      return void this.#owner.dropped('malformed')
    if (this.#channels.size >= CHANNELS_MAX && !this.#channels.has(channel))
      return void this.#owner.dropped('too-much-held')
    return this.#channel(channel).receive(message)
  }

  receiveStream(incoming: IncomingStream, from: From): void {
    if (this.#channels.size >= CHANNELS_MAX && !this.#channels.has(incoming.channel))
      incoming.stream.refuse('too-many-waiting')
    else this.#channel(incoming.channel).receiveStream(incoming, from)
  }

  /** Emits the receipt of a mailed message in its channel. If an earlier page sent the message, all channels emit it. */
  receiptCame(receipt: MailReceipt): void {
    const channel = this.#mailed.get(receipt.id)
    if (receipt.state !== 'delivered') this.#mailed.delete(receipt.id)
    for (const [name, { listeners }] of this.#channels)
      if (channel === undefined || channel === name) listeners.emit('receipt', receipt)
  }

  /** Rejects requests that the tab has not answered. */
  tabLeft(tab: Tab): void {
    void this.#requests?.then((requests) => requests.tabLeft(tab))
  }

  close(error: WaypostError): void {
    void this.#requests?.then((requests) => requests.close(error))
  }

  #openRequests(): Promise<Requests> {
    this.#requests ??= import('./requests.ts').then(({ Requests }) => new Requests(this.#owner))
    return this.#requests
  }

  #channel(name: string): NamedChannel<From> {
    const known = this.#channels.get(name)
    if (known !== undefined) return known
    const channel = new NamedChannel<From>({
      send: (message, options) => this.#send(name, message, options),
      request: (message, options) => this.#request(name, message, options),
      reply: async (message, results) => (await this.#openRequests()).reply(message, results),
      open: async (options = {} as never) => {
        checkOptions('open', options, TRANSFER_OPTIONS)
        return (await import('./transfers.ts')).openStream(this.#owner, name, options)
      },
      sendFile: async (file, options = {}) => {
        checkOptions('sendFile', options, TRANSFER_OPTIONS)
        return (await import('./transfers.ts')).sendFile(this.#owner, name, file, options)
      },
      hold: (bytes) => this.#hold(bytes),
      dropped: () => this.#owner.dropped('malformed'),
    })
    this.#channels.set(name, channel)
    return channel
  }

  /** Returns false if too much waits already. A negative number makes room. */
  #hold(bytes: number): boolean {
    if (this.#waitingBytes + bytes > WAITING_BYTES_MAX) return false
    this.#waitingBytes += bytes
    return true
  }

  async #send(
    channel: string,
    message: unknown,
    options: SendOptions & { readonly to?: To } = {},
  ): Promise<Receipt> {
    checkSendOptions('send', options, this.#owner.room === '' ? ['ttlMs'] : [])
    this.#owner.checkRight(options.to)
    const id = newMessageId(!(options.to as Partial<Tab> | undefined)?.connectionId)
    const bytes = encodeCbor([this.#owner.room, channel, id, message], 'message')
    const most = options.reliable === false ? DATAGRAM_BYTES_MAX : LINK_MESSAGE_BYTES_MAX
    if (bytes.length > most)
      throw new WaypostError('too-large', `send: the message has ${bytes.length} bytes; ${most} are allowed`)
    const counted = Number(options.reliable !== false && !channel.startsWith(RESERVED))
    this.unsent += counted
    const via = await this.#owner.send(bytes, options, id).finally(() => {
      this.unsent -= counted
    })
    const receipt = { id: toBase64url(id), via }
    if (receipt.via === 'mailbox') this.#mailed.set(receipt.id, channel)
    return receipt
  }

  async #request(
    channel: string,
    message: unknown,
    options: SendOptions & { readonly to: To } = {} as never,
  ): Promise<unknown> {
    checkSendOptions('request', options)
    if (!channel.startsWith(RESERVED)) this.#owner.checkRight(options.to)
    if (options.to === undefined) throw new TypeError('request: `to` is missing; name a peer')
    const tab = this.#owner.tabOf(options.to)
    const number = ++this.#lastRequest
    const bytes = encodeCbor([this.#owner.room, channel, newMessageId(false), message, number], 'message')
    // At once, so that it arrives before messages that are sent after it.
    const sending = this.#owner.send(bytes, { ...options, to: tab })
    sending.catch(() => {}) // `answer` reports it.
    return (await this.#openRequests()).answer({ tab, number, sending }, options)
  }
}

interface ChannelPort<From> {
  send(message: unknown, options?: SendOptions & { readonly to?: To }): Promise<Receipt>
  request(message: unknown, options: SendOptions & { readonly to: To }): Promise<unknown>
  reply(message: ChannelMessage<From>, results: readonly unknown[]): Promise<void>
  open(options: Limits & { readonly to: To }): Promise<ByteStream>
  sendFile(file: Blob, options?: Transfer & { readonly to?: To }): Promise<void>
  hold(bytes: number): boolean
  dropped(): void
}

interface WaitingMessage<From> {
  readonly message: ChannelMessage<From>
  readonly handled: (result: unknown) => void
}

class NamedChannel<From> {
  readonly api: RoomChannel<unknown, unknown, From>
  schema: Schema<unknown> | undefined
  readonly #port: ChannelPort<From>
  readonly listeners = new Listeners<ChannelEvents<unknown, unknown, From>>('channel', [
    'message',
    'stream',
    'file',
    'receipt',
  ])
  readonly #streams: { readonly incoming: IncomingStream; readonly from: From }[] = []
  #waiting: WaitingMessage<From>[] = []

  constructor(port: ChannelPort<From>) {
    this.#port = port
    this.api = {
      send: port.send,
      request: port.request,
      open: port.open,
      sendFile: port.sendFile,
      on: (event, listener) => {
        const remove = this.listeners.add(event, listener)
        // In a microtask, because the caller of `on()` may not be ready before it returns.
        queueMicrotask(() => this.#deliverWaiting())
        return remove
      },
    }
  }

  receive(message: ChannelMessage<From>): Promise<unknown> | undefined {
    if (this.#waiting.length === 0 && this.listeners.has('message')) return this.#check(message)
    // Mail has limits of its own, and keeps the message until it is handled.
    const isMail = message.via === 'mailbox'
    if (!isMail && !this.#port.hold(message.size)) return void this.#port.dropped()
    const handled = new Promise((resolve) => this.#waiting.push({ message, handled: resolve }))
    const oldest = this.#waiting.findIndex(({ message }) => message.via !== 'mailbox')
    if (oldest >= 0 && this.#waiting.length > WAITING_MESSAGES_MAX) this.#takeWaiting(oldest)
    return isMail ? handled : undefined
  }

  /** Streams that wait for a listener hold little memory, because their senders wait as well. */
  receiveStream(incoming: IncomingStream, from: From): void {
    this.#deliverStreams()
    if (!this.listeners.has(incoming.file ? 'file' : 'stream') && this.#streams.length >= WAITING_STREAMS_MAX)
      return incoming.stream.refuse('too-many-waiting')
    incoming.stream.accept()
    this.#streams.push({ incoming, from })
    this.#deliverStreams()
  }

  /** Also forgets the streams and offers that their senders gave up while they waited. */
  #deliverStreams(): void {
    for (const waiting of this.#streams.splice(0)) {
      const { incoming, from } = waiting
      const { stream, file } = incoming
      if (stream.hasFailed) stream.reset()
      else if (!this.listeners.has(file ? 'file' : 'stream')) this.#streams.push(waiting)
      else if (file) this.listeners.emit('file', file, { from })
      else this.listeners.emit('stream', stream, { from })
    }
  }

  #deliverWaiting(): void {
    this.#deliverStreams()
    while (this.#waiting.length > 0 && this.listeners.has('message')) {
      const { message, handled } = this.#takeWaiting()
      handled(this.#check(message))
    }
  }

  #takeWaiting(at = 0): WaitingMessage<From> {
    const [waiting] = this.#waiting.splice(at, 1) as [WaitingMessage<From>]
    if (waiting.message.via !== 'mailbox') this.#port.hold(-waiting.message.size)
    return waiting
  }

  #check(message: ChannelMessage<From>): Promise<unknown> | undefined {
    const value = message.values[2]
    const checked = this.schema?.['~standard'].validate(value) ?? { value }
    if (isThenable(checked)) return Promise.resolve(checked).then((result) => this.#deliver(message, result))
    return this.#deliver(message, checked)
  }

  #deliver(message: ChannelMessage<From>, checked: unknown): Promise<unknown> | undefined {
    const { value, issues } = checked as { readonly value?: unknown; readonly issues?: unknown }
    if (issues !== undefined) return void this.#port.dropped()
    const { from, via, values } = message
    const results = this.listeners.emit('message', value, {
      from,
      via,
      id: toBase64url(values[1] as Uint8Array),
    })
    const isSlow = results.some(isThenable)
    if (values.length < 4) return isSlow ? Promise.all(results) : undefined
    return Promise.all(results).then((results) => this.#port.reply(message, results))
  }
}

/** The lowest bit of the first byte tells the receiving tab whether to pass the message on to its other tabs. */
function newMessageId(isForAllTabs: boolean): Uint8Array {
  const id = crypto.getRandomValues(new Uint8Array(MESSAGE_ID_BYTES))
  id[0] = ((id[0] as number) << 1) | Number(isForAllTabs)
  return id
}

function checkSendOptions(what: string, options: MailOptions, more: readonly string[] = []): void {
  checkOptions(what, options, ['to', 'timeoutMs', 'signal', 'priority', 'reliable', ...more])
  checkDuration(`${what}: ttlMs`, options.ttlMs, TTL_MAX_MS)
  checkChoice(`${what}: priority`, options.priority ?? 'normal', PRIORITIES)
  const { signal } = options
  if (signal?.aborted) throw new WaypostError('aborted', `${what}: aborted`, { cause: signal.reason })
}
