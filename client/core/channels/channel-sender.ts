// Implements `send()` and `request()` for all channels of one *owner*, such as a room or the
// client. It checks the options and encodes the message, and the owner then carries it to its
// recipients.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import {
  type ContentMessage,
  encodeMessage,
  MESSAGE_ID_BYTES,
  type MessageFlags,
  messageId,
  type PlainMessage,
} from '../../../protocol/core/channels/messages.ts'
import type { Receipt, SendOptions, To, Via } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import { belongsTo, parseRecipient } from '../base/recipient.ts'
import { loadCompression } from './lazy-modules.ts'
import { checkSize } from './messages.ts'
import type { ChannelOwner, OwnerSendOptions, Transmit } from './owner.ts'
import { firstSuccess, isList, sendToEach } from './recipients.ts'
import type { Requests } from './requests.ts'

export type AddressedOptions<Recipients = To> = SendOptions & { readonly to?: Recipients }

export class ChannelSender {
  /** Number of the application's reliable messages whose `send()` has not settled. */
  unsent = 0
  readonly #owner: ChannelOwner
  readonly #transmit: Transmit
  readonly #requests: Requests
  /** Each channel that compresses its messages has a queue, which keeps them in order. */
  readonly #compressionQueues = new Map<string, SerialQueue>()
  /**
   * This starts at random, so that a late reply to an earlier page matches none of our requests.
   */
  #lastRequestNumber = Math.floor(Math.random() * 2 ** 32)

  constructor(owner: ChannelOwner, transmit: Transmit, requests: Requests) {
    this.#owner = owner
    this.#transmit = transmit
    this.#requests = requests
  }

  /**
   * Compression stays on once it is enabled. Otherwise a later message could overtake one that is
   * still being compressed.
   */
  enableCompression(channel: string): void {
    if (!this.#compressionQueues.has(channel)) {
      this.#compressionQueues.set(channel, new SerialQueue())
    }
  }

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
    const { shared } = this.#owner
    const callWithCopy = async () => {
      const [copy] = decodeCbor(encodeCbor([value], 'message'))
      return shared.whenReady(what, options, (laterOptions) => call(copy, laterOptions))
    }

    return shared.isReady ? call(value, options) : callWithCopy()
  }

  async #sendToList(channel: string, value: unknown, options: SendOptions, list: readonly To[]) {
    const sendOnce = (to: To) => this.#sendOne(channel, value, { ...options, to })

    // This is the tab that we run in, if the list names it.
    const ownTab = list.map((to) => this.#owner.findOwnEndpoint?.(to)).find(Boolean)

    const sendToListEntry = async (to: To) => {
      // As with any peer or user, it is enough if one of its tabs confirms the message.
      const sendings = withOwnTab(to, ownTab).map(sendOnce)
      return { ...(await firstSuccess(sendings)), to }
    }

    return sendToEach(this.#owner.withoutSelf?.(list) ?? list, sendToListEntry)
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

    const sending = isReliable
      ? this.#whenReady('send', value, options, send)
      : send(value, options)
    const result = Object.assign(sending, { id: toBase64url(id) })
    if (isReliable) {
      this.#owner.onSend?.(channel, value, options?.to, result)
    }

    return result
  }

  async #sendMessage(message: PlainMessage, options: AddressedOptions = {}): Promise<Receipt> {
    checkSendOptions('send', options, this.#owner.extraOptions)

    // Only an unreliable message gets here so early. It is lost, as it would be while offline.
    if (!this.#owner.shared.isReady) {
      return { id: toBase64url(message.id), via: 'relay' }
    }

    this.#owner.assertMaySend(options.to)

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
    const owner = this.#owner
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
    return this.#requests.waitForReply({ endpoint, requestNumber, sending }, options)
  }

  /**
   * Passes a message or a request to the owner, after compressing it if the channel asks for that.
   * Throws if its value cannot be encoded or is too large.
   */
  #encodeAndTransmit(message: ContentMessage, options: OwnerSendOptions): Promise<Via> {
    const { kind, channel, id } = message
    const bytes = encodeMessage(this.#owner.room, message)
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

    this.#owner.tracer?.traceMessage(message, bytes.length, sending)
    return sending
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
