// The named channels of one *owner*, such as a room or the client. This class creates the channels,
// and routes each message that the owner receives to the one that it names.
//
// channel-sender.ts sends messages and requests, channel-inbox.ts delivers them to listeners, and
// requests.ts matches replies to requests.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { CHANNEL_NAME_LENGTH_MAX } from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { ChannelOptions, Contact, RoomChannel } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { checkOptions } from '../base/options.ts'
import type { Handling } from '../link/handling.ts'
import { BufferBudget } from './buffer-budget.ts'
import type { ReceivedContent } from './channel-inbox.ts'
import { ChannelSender } from './channel-sender.ts'
import { loadStreams } from './lazy-modules.ts'
import { type ChannelMessage, NO_ROOM, rejectAndCount } from './messages.ts'
import { type CallerScope, type ChannelCalls, NamedChannel } from './named-channel.ts'
import type { ChannelOwner, Transmit } from './owner.ts'
import { Requests } from './requests.ts'

/**
 * Peers can send to any channel name, and each name takes memory. Until the application opens a
 * channel, we therefore reserve this many bytes in the budget of the peer that first used it.
 */
const CHANNEL_OVERHEAD_BYTES = 8_192

/** `From` is the type by which the application sees the sender of a message. */
export class Channels<From extends Contact> {
  readonly byName = new Map<string, NamedChannel<From>>()
  readonly sender: ChannelSender
  /** When we last sent anything. Features read it to learn whether the application is active. */
  sentAtMs = 0
  readonly #owner: ChannelOwner
  readonly #requests: Requests
  readonly #budget = new BufferBudget()
  /**
   * For each channel that the application has not opened, the id of the peer that first used it.
   */
  readonly #creatorByName = new Map<string, string>()
  /**
   * The messages whose listeners are still running. Each holds up its link until it is finished.
   */
  readonly #unfinished = new Set<Handling>()

  constructor(owner: ChannelOwner) {
    const transmit: Transmit = (bytes, options, mailable) => {
      this.sentAtMs = nowMs()
      return owner.send(bytes, options, mailable)
    }

    this.#owner = owner
    this.#requests = new Requests(owner, transmit)
    this.sender = new ChannelSender(owner, transmit, this.#requests)
  }

  /**
   * Implements `channel()`. Several calls of `room()` can share a room, and each passes its own
   * `scope`. The listeners and pending calls of the result then end when that scope closes.
   */
  open<Message, Reply>(
    name: string,
    options: ChannelOptions<Message> = {},
    scope?: CallerScope,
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

    // From now on the channel is the application's, so it no longer counts against a peer.
    const creator = this.#creatorByName.get(name)
    if (creator !== undefined) {
      this.#budget.release(creator, CHANNEL_OVERHEAD_BYTES)
      this.#creatorByName.delete(name)
    }

    if (compress) {
      this.sender.enableCompression(name)
    }

    const channel = this.#getChannel(name)
    if (schema !== undefined && !scope?.signal.aborted) {
      channel.setSchema(schema, scope)
    }

    return (scope ? channel.scopedApi(scope) : channel.api) as RoomChannel<Message, Reply, From>
  }

  /** Returns the channel with this name, and creates it if necessary. */
  #getChannel(name: string): NamedChannel<From> {
    const existing = this.byName.get(name)
    if (existing !== undefined) {
      return existing
    }

    const owner = this.#owner
    const calls: ChannelCalls = {
      send: (message, options) => this.sender.send(name, message, options),
      request: (message, options) => this.sender.request(name, message, options),
      open: (options) =>
        owner.shared.whenReady('open', options, async (laterOptions) => {
          const { openStream } = await loadStreams()
          return openStream(owner, name, laterOptions)
        }),
      sendFile: (file, options) =>
        owner.shared.whenReady('sendFile', options, async (laterOptions) => {
          const { sendFile } = await loadStreams()
          return sendFile(owner, name, file, laterOptions)
        }),
    }

    const channel = new NamedChannel<From>(name, calls, {
      reply: (message, results) => this.#requests.sendReply(message, results),
      budget: this.#budget,
      unfinished: this.#unfinished,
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
        return this.#requests.onReply(message)
      case 'cancel':
        return this.#requests.onCancel(message)
      default:
        return rejectAndCount(this.#owner, message, 'invalid')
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
      message.signal = this.#requests.onRequest(message)
    }

    namedChannel.inbox.receive(message)
  }

  #reject(message: ReceivedContent<From>, reason: Rejection): void {
    if (message.kind === 'request') {
      this.#requests.forget(message)
    }

    rejectAndCount(this.#owner, message, reason)

    if (reason === 'overloaded') {
      this.#owner.onOverflow?.(message)
    }
  }

  /**
   * Returns the channel that a peer has named. Returns undefined if it is new, and the peer has
   * used up its budget.
   */
  admit(name: string, from: From): NamedChannel<From> | undefined {
    if (!this.byName.has(name)) {
      if (!this.#budget.tryReserve(from.id, CHANNEL_OVERHEAD_BYTES)) {
        return undefined
      }

      this.#creatorByName.set(name, from.id)
    }

    return this.#getChannel(name)
  }

  /** Ends the unanswered requests to and from the endpoint. */
  endpointLeft(endpoint: Endpoint): void {
    this.#requests.endpointLeft(endpoint)
  }

  close(error: WaypostError): void {
    this.#requests.close(error)

    // Other rooms share the links, which should not wait for the listeners of a closed room.
    const belongsToRoom = this.#owner.room !== NO_ROOM
    if (belongsToRoom) {
      for (const handling of this.#unfinished) {
        handling.finish()
      }
    }
  }
}
