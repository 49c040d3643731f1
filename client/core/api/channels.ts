// Named channels of one room, or of the client: typed messages, requests with replies, and messages that wait for a listener.

import { WaypostError } from '../../../protocol/core/errors.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/negotiation/limits.ts'
import { PRIORITIES } from '../../../protocol/core/priority-queue.ts'
import { Queue } from '../../../protocol/core/queue.ts'
import { POSITION_BYTES_MAX } from '../../../protocol/core/room-delivery/messages.ts'
import { toBase64url } from '../../../protocol/core/wire/base64url.ts'
import { encodeCbor } from '../../../protocol/core/wire/cbor.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import { checkChoice, checkDuration, checkOptions } from '../options.ts'
import type { Tab } from '../types.ts'
import { type ChannelMessage, type ChannelOwner, reject } from './channel-owner.ts'
import { isThenable, Listeners, report } from './listeners.ts'
import { Requests } from './requests.ts'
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
/** Bytes of all messages that wait for a first listener. Above this, new messages are rejected. */
const WAITING_BYTES_MAX = 32 * 2 ** 20
/** Each waiting message counts this much more than its size, for the memory of its record. */
const WAITING_OVERHEAD_BYTES = 512

/** Streams and files of a channel that wait for its first listener. Above this, new ones are refused. */
const WAITING_STREAMS_MAX = 16
/** Channels of one room. Peers may write to any name, so above this, messages for further names are rejected. */
const CHANNELS_MAX = 1_000
/** The longest `ttlMs`. No mailbox keeps a message for more than 30 days. */
const TTL_MAX_MS = 30 * 24 * 3_600_000
const TRANSFER_OPTIONS = ['to', 'timeoutMs', 'signal', 'onProgress']

export function isReservedChannel(name: string): boolean {
  return name.startsWith(RESERVED)
}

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
  readonly #requests: Requests
  /** By message id, the channel that sent it. */
  readonly #mailed = new Map<string, string>()
  /** Begins at random, so that a late reply to an earlier page answers nothing. */
  #lastRequest = Math.floor(Math.random() * 2 ** 32)
  #waitingBytes = 0
  /** Number of reliable messages of the application whose `send()` has not settled. */
  unsent = 0

  constructor(owner: ChannelOwner) {
    this.#owner = owner
    this.#requests = new Requests(owner)
  }

  open<Message, Reply>(
    name: string,
    options: ChannelOptions<Message> = {},
  ): RoomChannel<Message, Reply, From> {
    checkOptions('channel', options, ['schema'])
    if (typeof name !== 'string') throw new TypeError('channel: the name must be a string')
    if (name === '' || name.length > NAME_LENGTH_MAX)
      throw new RangeError(`channel: the name must have 1 to ${NAME_LENGTH_MAX} characters`)
    if (isReservedChannel(name))
      throw new RangeError(`channel: names that begin with ${RESERVED} are reserved`)
    const channel = this.#channel(name)
    channel.schema = options.schema ?? channel.schema
    return channel.api as RoomChannel<Message, Reply, From>
  }

  /** A channel that applications cannot open. */
  openReserved(name: string): RoomChannel<unknown, unknown, From> {
    return this.#channel(RESERVED + name).api
  }

  receive(message: ChannelMessage<From>): void {
    const [channel, id] = message.values
    if (typeof channel === 'number') return this.#requests.settle(message)
    const isWellFormed = typeof channel === 'string' && channel.length <= NAME_LENGTH_MAX
    if (!isWellFormed || !(id instanceof Uint8Array) || id.length !== MESSAGE_ID_BYTES)
      return this.#reject(message, 'invalid')
    if (this.#channels.has(channel)) return this.#channel(channel).receive(message)
    if (isReservedChannel(channel)) return this.#reject(message, 'invalid')
    if (this.#channels.size >= CHANNELS_MAX) return this.#reject(message, 'overloaded')
    this.#channel(channel).receive(message)
  }

  #reject(message: ChannelMessage<From>, reason: Rejection): void {
    reject(this.#owner, message, reason)
    if (reason === 'overloaded') this.#owner.overflowed?.(message)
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
    this.#requests.tabLeft(tab)
  }

  close(error: WaypostError): void {
    this.#requests.close(error)
  }

  #channel(name: string): NamedChannel<From> {
    const known = this.#channels.get(name)
    if (known !== undefined) return known
    const channel = new NamedChannel<From>({
      send: (message, options) => this.#send(name, message, options),
      request: (message, options) => this.#request(name, message, options),
      reply: (message, results) => this.#requests.reply(message, results),
      open: async (options = {} as never) => {
        checkOptions('open', options, TRANSFER_OPTIONS)
        return (await import('./transfers.ts')).openStream(this.#owner, name, options)
      },
      sendFile: async (file, options = {}) => {
        checkOptions('sendFile', options, TRANSFER_OPTIONS)
        return (await import('./transfers.ts')).sendFile(this.#owner, name, file, options)
      },
      hold: (bytes) => this.#hold(bytes),
      reject: (message, reason) => this.#reject(message, reason),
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
    checkSize('send', bytes, options)
    const counted = Number(options.reliable !== false && !isReservedChannel(channel))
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
    if (!isReservedChannel(channel)) this.#owner.checkRight(options.to)
    if (options.to === undefined) throw new TypeError('request: `to` is missing; name a peer')
    const tab = this.#owner.tabOf(options.to)
    const number = ++this.#lastRequest
    const bytes = encodeCbor([this.#owner.room, channel, newMessageId(false), message, number], 'message')
    checkSize('request', bytes, options)
    const sending = this.#owner.send(bytes, { ...options, to: tab, isUnordered: isReservedChannel(channel) })
    return this.#requests.answer({ tab, number, sending }, options)
  }
}

interface ChannelPort<From> {
  send(message: unknown, options?: SendOptions & { readonly to?: To }): Promise<Receipt>
  request(message: unknown, options: SendOptions & { readonly to: To }): Promise<unknown>
  reply(message: ChannelMessage<From>, results: readonly unknown[]): void
  open(options: Limits & { readonly to: To }): Promise<ByteStream>
  sendFile(file: Blob, options?: Transfer & { readonly to?: To }): Promise<void>
  hold(bytes: number): boolean
  reject(message: ChannelMessage<From>, reason: Rejection): void
}

interface WaitingMessage<From> {
  readonly message: ChannelMessage<From>
  readonly value: unknown
  /** The schema that the value has passed. */
  readonly schema: Schema<unknown> | undefined
  /** What it counts against `WAITING_BYTES_MAX`. */
  readonly cost: number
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
  readonly #waiting = new Queue<WaitingMessage<From>>()
  /** Messages behind one that an asynchronous schema is still checking. Undefined while there is no such check. */
  #unchecked: Queue<ChannelMessage<From>> | undefined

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

  receive(message: ChannelMessage<From>): void {
    if (this.#unchecked !== undefined) return this.#unchecked.push(message)
    const { schema } = this
    const checked = validate(schema, message.values[2])
    if (!(checked instanceof Promise)) return this.#checked(message, schema, checked)
    const behind = new Queue<ChannelMessage<From>>()
    this.#unchecked = behind
    void checked.then((result) => {
      this.#checked(message, schema, result)
      this.#unchecked = undefined
      for (const next of behind) this.receive(next)
    })
  }

  #checked(
    message: ChannelMessage<From>,
    schema: Schema<unknown> | undefined,
    { value, issues }: Validation,
  ): void {
    if (issues !== undefined) return this.#port.reject(message, 'invalid')
    if (this.#waiting.length === 0 && this.listeners.has('message')) return this.#deliver(message, value)
    // Mail has limits of its own, and its mailbox keeps it until a listener has handled it.
    const isMail = message.via === 'mailbox'
    const cost = isMail ? 0 : message.size + WAITING_OVERHEAD_BYTES
    if (!this.#port.hold(cost)) return this.#port.reject(message, 'overloaded')
    // Otherwise, a channel without a listener would fill the link's window and block all others.
    if (!isMail) message.handling.finish()
    this.#waiting.push({ message, value, schema, cost })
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
    if (!this.listeners.has('message')) return
    const waiting = [...this.#waiting]
    this.#waiting.clear()
    for (const { message, value, schema, cost } of waiting) {
      this.#port.hold(-cost)
      // The application may have opened the channel with its schema only after the message came.
      if (schema === this.schema) this.#checked(message, schema, { value })
      else this.receive(message)
    }
  }

  #deliver(message: ChannelMessage<From>, value: unknown): void {
    const { from, via, values, handling } = message
    handling.accept()
    const results = this.listeners.emit('message', value, {
      from,
      via,
      id: toBase64url(values[1] as Uint8Array),
    })
    const isRequest = values.length >= 4
    if (!isRequest && !results.some(isThenable)) return handling.finish()
    void Promise.all(results).then((results) => {
      handling.finish()
      if (isRequest) this.#port.reply(message, results)
    })
  }
}

interface Validation {
  readonly value?: unknown
  readonly issues?: unknown
}

/** A schema that throws is a bug in the application. It is reported, and the message counts as invalid. */
function validate(schema: Schema<unknown> | undefined, value: unknown): Validation | Promise<Validation> {
  if (schema === undefined) return { value }
  const failed = (error: unknown) => ({ issues: report(error) })
  try {
    const result = schema['~standard'].validate(value) as Validation | PromiseLike<Validation>
    return isThenable(result) ? Promise.resolve(result as PromiseLike<Validation>).catch(failed) : result
  } catch (error) {
    return failed(error)
  }
}

function checkSize(what: string, { length }: Uint8Array, { reliable }: SendOptions): void {
  const max = reliable === false ? DATAGRAM_BYTES_MAX : LINK_MESSAGE_BYTES_MAX - POSITION_BYTES_MAX
  if (length > max)
    throw new WaypostError('too-large', `${what}: the message has ${length} bytes; ${max} are allowed`)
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
