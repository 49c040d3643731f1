// The named channels of one owner (owner.ts), such as a room or the client. This class checks and
// encodes what the application sends, which the owner then carries. It routes each message that the
// owner receives to its channel (named-channel.ts), and each reply to its request (requests.ts).

import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { copyValue } from '../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import {
  CHANNEL_NAME_LENGTH_MAX,
  type ContentMessage,
  encodeMessage,
  MESSAGE_ID_BYTES,
  type MessageFlags,
  messageId,
  type PlainMessage,
} from '../../../protocol/core/channels/messages.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { ChannelOptions, Contact, Receipt, RoomChannel, SendOptions, To, Via } from '../api.ts'
import { nowMs, wallClockMs } from '../base/clock.ts'
import { belongsTo, type Endpoint, parseRecipient } from '../base/endpoint.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import type { Handling } from '../link/handling.ts'
import { loadCompression } from './lazy-modules.ts'
import { type ChannelMessage, checkSize, NO_ROOM, rejectAndCount } from './messages.ts'
import {
  BufferBudget,
  type CallerScope,
  NamedChannel,
  type ReceivedContent,
} from './named-channel.ts'
import type { ChannelOwner, Mailable, OwnerSendOptions } from './owner.ts'
import { firstSuccess, isList, sendToEach } from './recipients.ts'
import { Requests } from './requests.ts'

/**
 * Peers can send to any channel name, and each name takes memory. Until the application opens a
 * channel, we therefore reserve this many bytes in the budget of the peer that first used it.
 */
const CHANNEL_OVERHEAD_BYTES = 8_192

type AddressedOptions<Recipients = To> = SendOptions & { readonly to?: Recipients }

/** `From` is the type by which the application sees the sender of a message. */
export class Channels<From extends Contact> {
  readonly byName = new Map<string, NamedChannel<From>>()
  /** Number of the application's reliable messages whose `send()` has not settled. */
  unsent = 0
  /** When we last sent anything. Features read it to learn whether the application is active. */
  sentAtMs = 0
  readonly owner: ChannelOwner
  readonly requests: Requests
  readonly budget = new BufferBudget()
  /** The messages whose listeners are still running. Each holds up its link until it finishes. */
  readonly unfinished = new Set<Handling>()
  /** For each channel that the application has not opened, the peer that first used it. */
  readonly #creatorByName = new Map<string, string>()
  /** Each channel that compresses its messages has a queue, which keeps them in order. */
  readonly #compressionQueues = new Map<string, SerialQueue>()
  /** This starts at random, so that a late reply to an earlier page matches no request of ours. */
  #lastRequestNumber = Math.floor(Math.random() * 2 ** 32)

  constructor(owner: ChannelOwner) {
    this.owner = owner
    this.requests = new Requests(owner, (bytes, options) => this.#transmit(bytes, options))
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
      this.budget.release(creator, CHANNEL_OVERHEAD_BYTES)
      this.#creatorByName.delete(name)
    }

    // Compression stays on once it is enabled. Otherwise a later message could overtake one that is
    // still being compressed.
    if (compress && !this.#compressionQueues.has(name)) {
      this.#compressionQueues.set(name, new SerialQueue())
    }

    const channel = this.#getChannel(name)
    if (schema !== undefined && !scope?.signal.aborted) {
      channel.setSchema(schema, scope)
    }

    return (scope ? channel.scopedApi(scope) : channel.api) as RoomChannel<Message, Reply, From>
  }

  /** Returns the channel with this name, and creates it if necessary. */
  #getChannel(name: string): NamedChannel<From> {
    const channel = this.byName.get(name) ?? new NamedChannel<From>(name, this)
    this.byName.set(name, channel)
    return channel
  }

  // ---- sending ----------------------------------------------------------------------------------

  send(
    channel: string,
    value: unknown,
    options?: AddressedOptions<To | readonly To[]>,
  ): Promise<Receipt | Receipt[]> {
    const list = options?.to
    if (!isList(list)) {
      return this.#sendOne(channel, value, options as AddressedOptions)
    }

    return this.#whenReady('send', value, options, (sameValue, laterOptions) =>
      this.#sendToList(channel, sameValue, laterOptions ?? {}, list),
    )
  }

  /** Makes the call once the owner is ready, with the value as it is now. */
  #whenReady<Options extends SendOptions, Result>(
    what: string,
    value: unknown,
    options: Options | undefined,
    call: (value: unknown, options: Options | undefined) => Promise<Result>,
  ): Promise<Result> {
    const { shared } = this.owner
    const callWithCopy = async () => {
      const copy = copyValue(value, 'message')
      return shared.whenReady(what, options, (laterOptions) => call(copy, laterOptions))
    }

    return shared.isReady ? call(value, options) : callWithCopy()
  }

  async #sendToList(channel: string, value: unknown, options: SendOptions, list: readonly To[]) {
    const sendOnce = (to: To) => this.#sendOne(channel, value, { ...options, to })

    // This is the tab that we run in, if the list names it.
    const ownTab = list.map((to) => this.owner.findOwnEndpoint?.(to)).find(Boolean)

    const sendToListEntry = async (to: To) => {
      // As with any peer or user, it is enough if one of its tabs confirms the message.
      const sendings = withOwnTab(to, ownTab).map(sendOnce)
      return { ...(await firstSuccess(sendings)), to }
    }

    return sendToEach(this.owner.withoutSelf?.(list) ?? list, sendToListEntry)
  }

  /** Sends to one recipient, or to everyone. The promise has the message's `id` as a property. */
  #sendOne(channel: string, value: unknown, options: AddressedOptions | undefined) {
    // The options are not checked yet, because invalid ones must reject the promise and not throw.
    const isReliable = options?.reliable !== false
    const recipient = options?.to as Partial<Endpoint> | undefined
    const id = newMessageId({ isForAllEndpoints: !recipient?.connectionId })

    const message = { kind: 'message', channel, id, isCompressed: false } as const
    const send = (sameValue: unknown, laterOptions: AddressedOptions | undefined) =>
      this.#sendMessage({ ...message, value: sameValue }, laterOptions)

    // An unreliable message does not wait for an idle client, but later ones should get through.
    this.owner.shared.client?.start()

    const sending = isReliable
      ? this.#whenReady('send', value, options, send)
      : send(value, options)
    return Object.assign(sending, { id: toBase64url(id) })
  }

  async #sendMessage(message: PlainMessage, options: AddressedOptions = {}): Promise<Receipt> {
    checkSendOptions('send', options, this.owner.extraOptions)

    // Only an unreliable message gets here so early. It is lost, as it would be while offline.
    if (!this.owner.shared.isReady) {
      return { id: toBase64url(message.id), via: 'relay' }
    }

    this.owner.assertMaySend(options.to)

    const unsentCount = options.reliable === false ? 0 : 1
    this.unsent += unsentCount

    try {
      const via = await this.#encodeAndTransmit(message, options)
      return { id: toBase64url(message.id), via }
    } finally {
      this.unsent -= unsentCount
    }
  }

  request(channel: string, value: unknown, options?: AddressedOptions): Promise<unknown> {
    return this.#whenReady('request', value, options, (sameValue, laterOptions) =>
      this.#request(channel, sameValue, laterOptions),
    )
  }

  async #request(
    channel: string,
    value: unknown,
    options: AddressedOptions = {},
  ): Promise<unknown> {
    const { owner } = this
    checkSendOptions('request', options)
    owner.assertMaySend(options.to)

    if (options.to === undefined) {
      throw new TypeError('request: `to` is missing; name a peer')
    }

    const endpoint = owner.findOwnEndpoint?.(options.to) ?? owner.findEndpoint(options.to)
    const requestNumber = ++this.#lastRequestNumber
    const id = newMessageId({ isForAllEndpoints: false })

    const sending = this.#encodeAndTransmit(
      { kind: 'request', channel, id, value, isCompressed: false, requestNumber },
      { ...options, to: endpoint },
    )
    return this.requests.waitForReply({ endpoint, requestNumber, sending }, options)
  }

  /**
   * Passes a message or a request to the owner, after compressing it if the channel asks for that.
   * Throws if its value cannot be encoded or is too large.
   */
  #encodeAndTransmit(message: ContentMessage, options: OwnerSendOptions): Promise<Via> {
    const { kind, channel, id } = message
    const { room, tracer, client } = this.owner
    const bytes = encodeMessage(room, message)
    checkSize(kind === 'request' ? 'request' : 'send', bytes, options)

    // Only a plain message may wait in a mailbox.
    const mailable = kind === 'message' ? { channel, id } : undefined
    const transmit = (finalBytes: Uint8Array, finalOptions: OwnerSendOptions) =>
      this.#transmit(finalBytes, finalOptions, mailable)

    const queue = this.#compressionQueues.get(channel)
    const sending =
      queue === undefined
        ? transmit(bytes, options)
        : loadCompression().then((code) => code.sendCompressed(bytes, options, queue, transmit))

    tracer?.traceMessage(message, bytes.length, sending)
    client.messageLog?.sent({ ...message, room, to: options.to, size: bytes.length }, sending)
    return sending
  }

  #transmit(bytes: Uint8Array, options: OwnerSendOptions, mailable?: Mailable): Promise<Via> {
    this.sentAtMs = nowMs()
    return this.owner.send(bytes, options, mailable)
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(message: ChannelMessage<From>): void {
    switch (message.kind) {
      case 'message':
      case 'request':
        return this.#receiveContent(message)
      case 'reply':
        return this.requests.onReply(message)
      case 'cancel':
        return this.requests.onCancel(message)
      default:
        return rejectAndCount(this.owner.client, message, 'invalid')
    }
  }

  #receiveContent(message: ReceivedContent<From>): void {
    const { channel, via, from } = message
    this.owner.tracer?.traceMessage(message, message.size, via)

    const namedChannel = this.admit(channel, from)
    if (namedChannel === undefined) {
      return this.reject(message, 'overloaded')
    }

    if (message.kind === 'request') {
      message.signal = this.requests.onRequest(message)
    }

    namedChannel.receive(message)
  }

  reject(message: ReceivedContent<From>, reason: Rejection): void {
    if (message.kind === 'request') {
      this.requests.forget(message)
    }

    rejectAndCount(this.owner.client, message, reason)

    if (reason === 'overloaded') {
      this.owner.onOverflow?.(message)
    }
  }

  /**
   * Returns the channel that a peer has named. Returns undefined if it is new, and the peer has
   * used up its budget.
   */
  admit(name: string, from: From): NamedChannel<From> | undefined {
    if (!this.byName.has(name)) {
      if (!this.budget.tryReserve(from.id, CHANNEL_OVERHEAD_BYTES)) {
        return undefined
      }

      this.#creatorByName.set(name, from.id)
    }

    return this.#getChannel(name)
  }

  close(error: WaypostError): void {
    this.requests.close(error)

    // Other rooms share the links, which should not wait for the listeners of a closed room.
    const belongsToRoom = this.owner.room !== NO_ROOM
    if (belongsToRoom) {
      for (const handling of this.unfinished) {
        handling.finish()
      }
    }
  }
}

/**
 * Returns the recipients for one entry of a list, which is normally just that entry.
 *
 * Given `[ourUser, ownTab]`, `sendToEach` leaves out the tab, because the user includes it. But a
 * message to our own user or peer reaches only its other tabs, so we add our tab back here.
 */
function withOwnTab(to: To, ownTab: Endpoint | undefined): To[] {
  const isPeerOrUser = !parseRecipient(to).connectionId
  return ownTab && isPeerOrUser && belongsTo(ownTab, to) ? [to, ownTab] : [to]
}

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
