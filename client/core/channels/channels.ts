// The named channels of one room, or of the client. This file sends messages and requests, routes
// incoming ones to their channel, and limits how much memory peers can claim across all channels.
// named-channel.ts delivers messages to listeners, and requests.ts matches replies to requests.
//
// The *owner* is that room or client. It transmits the messages that are encoded here, and calls
// `receive` with incoming ones. Each of those comes with a `Handling`, through which we acknowledge
// or refuse it. An *endpoint* is one running client of a peer, such as a browser tab.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  CHANNEL_NAME_LENGTH_MAX,
  encodeMessage,
  MESSAGE_ID_BYTES,
  type MessageFlags,
  messageId,
} from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { ChannelOptions, Contact, Receipt, RoomChannel, SendOptions, To, Via } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import { belongsTo, parseRecipient } from '../base/recipient.ts'
import type { Handling } from '../link/handling.ts'
import {
  type ChannelMessage,
  type ChannelOwner,
  checkSize,
  NO_ROOM,
  type OwnerSendOptions,
  reject,
} from './messages.ts'
import {
  type ChannelCalls,
  type ChannelHandle,
  loadCompression,
  loadStreams,
  NamedChannel,
  type ReceivedContent,
  type RequestOptions,
} from './named-channel.ts'
import { firstSuccess, isList, sendToEach } from './recipients.ts'
import { Requests } from './requests.ts'

/**
 * Maximum number of bytes that are buffered for channels without a listener, per peer and in total.
 * Further messages are rejected. The limit for one peer is smaller, so that a single peer cannot
 * fill the whole buffer.
 */
const WAITING_BYTES_PER_PEER_MAX = 20 * MIB
const WAITING_BYTES_MAX = 64 * MIB
/**
 * Peers can send to any channel name, and each name takes memory. For a channel that the
 * application has not opened, we therefore charge this size to the buffer limit of the peer that
 * first used it.
 */
const CHANNEL_OVERHEAD_BYTES = 8_192

export class Channels<From extends Contact> {
  readonly #owner: ChannelOwner
  readonly byName = new Map<string, NamedChannel<From>>()
  readonly #requests: Requests
  /**
   * Request numbers start at a random value, so that a late reply that was meant for an earlier
   * page load matches none of our requests.
   */
  #lastRequestNumber = Math.floor(Math.random() * 2 ** 32)
  /** The buffer space that is reserved for all peers together. */
  #waitingBytes = 0
  /**
   * Maps each channel that the application has not opened to the peer that is charged for its
   * memory.
   */
  readonly #chargedTo = new Map<string, From>()
  /** The buffer space that is reserved for each peer, by peer id. */
  readonly #waitingBytesByPeer = new Map<string, number>()
  /**
   * Messages whose listeners have not finished yet. They still occupy their link's flow control
   * window.
   */
  readonly #busy = new Set<Handling>()
  /**
   * The names of the channels that compress what they send. A channel never stops doing so, because
   * an uncompressed message could then overtake one that is being compressed.
   */
  readonly #compressing = new Set<string>()
  /** Number of the application's reliable messages whose `send()` has not settled. */
  unsent = 0

  constructor(owner: ChannelOwner) {
    this.#owner = owner
    this.#requests = new Requests(owner)
  }

  /**
   * Implements `channel()`. A `handle` stands for one call of `join()`. With it, this returns a
   * copy of the channel whose listeners and pending calls end when that handle is closed.
   */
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

    // From now on the channel is the application's, so no peer is charged for its memory.
    const chargedTo = this.#chargedTo.get(name)
    if (chargedTo !== undefined) {
      this.#adjustUsage(chargedTo, -CHANNEL_OVERHEAD_BYTES)
      this.#chargedTo.delete(name)
    }

    if (compress) {
      this.#compressing.add(name)
    }

    const channel = this.#getChannel(name)
    if (schema !== undefined && !handle?.signal.aborted) {
      channel.setSchema(schema, handle)
    }

    return (handle ? channel.getView(handle) : channel.api) as RoomChannel<Message, Reply, From>
  }

  /** Returns the channel with this name, and creates it if necessary. */
  #getChannel(name: string): NamedChannel<From> {
    const existing = this.byName.get(name)
    if (existing !== undefined) {
      return existing
    }

    const calls: ChannelCalls = {
      send: (message, options) => this.#send(name, message, options),
      request: (message, options) => this.#request(name, message, options),
      open: async (options) => {
        const { openStream } = await loadStreams()
        return openStream(this.#owner, name, options)
      },
      sendFile: async (file, options) => {
        const { sendFile } = await loadStreams()
        return sendFile(this.#owner, name, file, options)
      },
    }

    const channel = new NamedChannel<From>(name, calls, {
      reply: (message, results) => this.#requests.reply(message, results),
      adjustUsage: (from, deltaBytes) => this.#adjustUsage(from, deltaBytes),
      busy: this.#busy,
      onListen: (event) => this.#owner.onListen?.(event),
      isClosed: () => this.#owner.isClosed === true,
      reject: (message, reason) => this.#reject(message, reason),
    })

    this.byName.set(name, channel)
    return channel
  }

  // ---- receiving --------------------------------------------------------------------------------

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

    const namedChannel = this.admit(channel, from)
    if (namedChannel === undefined) {
      return this.#reject(message, 'overloaded')
    }

    if (message.kind === 'request') {
      message.signal = this.#requests.begin(message)
    }

    namedChannel.receive(message)
  }

  #reject(message: ReceivedContent<From>, reason: Rejection): void {
    if (message.kind === 'request') {
      this.#requests.forget(message)
    }

    reject(this.#owner, message, reason)

    if (reason === 'overloaded') {
      this.#owner.onOverflow?.(message)
    }
  }

  /**
   * Returns the channel that a peer has named. Returns undefined if it is new, and the peer has
   * used up its buffer limit.
   */
  admit(name: string, from: From): NamedChannel<From> | undefined {
    if (!this.byName.has(name)) {
      if (!this.#adjustUsage(from, CHANNEL_OVERHEAD_BYTES)) {
        return undefined
      }

      this.#chargedTo.set(name, from)
    }

    return this.#getChannel(name)
  }

  /** Changes how much buffer space a peer uses. Returns false if that would exceed a limit. */
  #adjustUsage({ id }: From, deltaBytes: number): boolean {
    const peerBytes = (this.#waitingBytesByPeer.get(id) ?? 0) + deltaBytes
    const totalBytes = this.#waitingBytes + deltaBytes
    if (peerBytes > WAITING_BYTES_PER_PEER_MAX || totalBytes > WAITING_BYTES_MAX) {
      return false
    }

    this.#waitingBytes = totalBytes

    if (peerBytes > 0) {
      this.#waitingBytesByPeer.set(id, peerBytes)
    } else {
      this.#waitingBytesByPeer.delete(id)
    }

    return true
  }

  /** Ends the unanswered requests to and from the endpoint. */
  endpointLeft(endpoint: Endpoint): void {
    this.#requests.endpointLeft(endpoint)
  }

  close(error: WaypostError): void {
    this.#requests.close(error)

    // Messages whose listeners are still running occupy the flow control window of their links.
    // Other rooms share those links, so we release the messages now instead of waiting for the
    // listeners of a room that has closed.
    const belongsToRoom = this.#owner.room !== NO_ROOM
    if (belongsToRoom) {
      for (const handling of this.#busy) {
        handling.finish()
      }
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #send(channel: string, message: unknown, options?: AddressedOptions<To | readonly To[]>) {
    return isList(options?.to)
      ? this.#sendToList(channel, message, options, options.to)
      : this.#sendOne(channel, message, options as AddressedOptions<To>)
  }

  async #sendToList(channel: string, message: unknown, options: SendOptions, list: readonly To[]) {
    const sendTo = (to: To) => this.#sendOne(channel, message, { ...options, to })

    // `sendToEach` skips a listed tab if its peer or user is listed too, because a message to them
    // reaches all their tabs. The exception is the sending tab itself. If the list names it, we
    // therefore send it a copy along with the message to our own peer or user.
    const ownTab = list.map((to) => this.#owner.findOwnEndpoint?.(to)).find(Boolean)

    const sendToListed = async (to: To) => {
      const needsCopy = ownTab && !parseRecipient(to).connectionId && belongsTo(ownTab, to)
      const receipt = await (needsCopy ? firstSuccess([to, ownTab].map(sendTo)) : sendTo(to))
      return { ...receipt, to }
    }

    return sendToEach(list, sendToListed, this.#owner.isSelf)
  }

  /**
   * Sends to one recipient, or to everyone in the room. The returned promise also has the message's
   * `id` as a property, which is why this method is not `async`. Invalid options, even null, must
   * still reject that promise instead of throwing, so they are checked in the inner function.
   */
  #sendOne(channel: string, message: unknown, options: AddressedOptions<To> = {}) {
    const isReliable = options?.reliable !== false
    const recipient = options?.to as Partial<Endpoint> | undefined
    const id = newMessageId({
      isForAllEndpoints: !recipient?.connectionId,
      wantsReceipt: isReliable && this.#owner.wantsReceipts === true,
    })
    const encodedId = toBase64url(id)

    const send = async (): Promise<Receipt> => {
      checkSendOptions('send', options, this.#owner.extraOptions)
      this.#owner.checkRight(options.to)

      const bytes = encodeMessage(this.#owner.room, {
        kind: 'message',
        channel,
        id,
        value: message,
        isCompressed: false,
      })

      checkSize('send', bytes, options)
      if (isReliable) {
        this.unsent += 1
      }

      const sending = this.#transmit(channel, bytes, options, id)
      this.#owner.tracer?.traceMessage({ kind: 'message', channel, id }, bytes.length, sending)

      const via = await sending.finally(() => {
        if (isReliable) {
          this.unsent -= 1
        }
      })
      return { id: encodedId, via }
    }

    const result = Object.assign(send(), { id: encodedId })
    if (isReliable) {
      this.#owner.onSend?.(channel, message, options?.to, result)
    }

    return result
  }

  async #request(
    channel: string,
    message: unknown,
    options: RequestOptions = {} as never,
  ): Promise<unknown> {
    checkSendOptions('request', options)
    this.#owner.checkRight(options.to)

    if (options.to === undefined) {
      throw new TypeError('request: `to` is missing; name a peer')
    }

    const endpoint =
      this.#owner.findOwnEndpoint?.(options.to) ?? this.#owner.findEndpoint(options.to)
    const requestNumber = ++this.#lastRequestNumber
    const id = newMessageId({ isForAllEndpoints: false, wantsReceipt: false })
    const bytes = encodeMessage(this.#owner.room, {
      kind: 'request',
      channel,
      id,
      value: message,
      isCompressed: false,
      requestNumber,
    })

    checkSize('request', bytes, options)

    const sending = this.#transmit(channel, bytes, { ...options, to: endpoint })
    this.#owner.tracer?.traceMessage({ kind: 'request', channel, id }, bytes.length, sending)

    return this.#requests.waitForReply({ endpoint, requestNumber, sending }, options)
  }

  /** Passes the message to the owner, after compressing it if the channel asks for that. */
  #transmit(
    name: string,
    bytes: Uint8Array,
    options: OwnerSendOptions,
    id?: Uint8Array,
  ): Promise<Via> {
    if (!this.#compressing.has(name)) {
      return this.#owner.send(bytes, options, id, name)
    }

    return loadCompression().then((code) =>
      code.sendCompressed(this.#owner, this.#getChannel(name), bytes, options, id, name),
    )
  }
}

type AddressedOptions<Recipients> = SendOptions & { readonly to?: Recipients }

function newMessageId(flags: MessageFlags): Uint8Array {
  const randomBytes = crypto.getRandomValues(new Uint8Array(MESSAGE_ID_BYTES))
  return messageId(randomBytes, wallClockMs(), flags)
}

function checkSendOptions(what: string, options: SendOptions, extra: readonly string[] = []): void {
  checkOptions(what, options, ['to', 'timeoutMs', 'signal', 'priority', 'reliable', ...extra])
  checkChoice(`${what}: priority`, options.priority ?? 'normal', PRIORITIES)

  const { signal } = options
  if (signal?.aborted) {
    throw new WaypostError('aborted', `${what}: aborted`, { cause: signal.reason })
  }
}
