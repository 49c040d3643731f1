// Implements `send()` and `request()` for all channels of one *owner*, such as a room or the
// client. It checks the options and encodes the message, and the owner then carries it to its
// recipients.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import {
  encodeMessage,
  MESSAGE_ID_BYTES,
  type MessageFlags,
  messageId,
} from '../../../protocol/core/channels/messages.ts'
import type { Receipt, SendOptions, To, Via } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import { belongsTo, parseRecipient } from '../base/recipient.ts'
import { loadCompression } from './lazy-modules.ts'
import { checkSize } from './messages.ts'
import type { ChannelOwner, Mailable, OwnerSendOptions } from './owner.ts'
import { firstSuccess, isList, sendToEach } from './recipients.ts'
import type { Requests } from './requests.ts'

export type AddressedOptions<Recipients = To> = SendOptions & { readonly to?: Recipients }

export class ChannelSender {
  /** Number of the application's reliable messages whose `send()` has not settled. */
  unsent = 0
  readonly #owner: ChannelOwner
  readonly #requests: Requests
  /** Each channel that compresses its messages has a queue, which keeps them in order. */
  readonly #compressionQueues = new Map<string, SerialQueue>()
  /**
   * This starts at random, so that a late reply to an earlier page matches none of our requests.
   */
  #lastRequestNumber = Math.floor(Math.random() * 2 ** 32)

  constructor(owner: ChannelOwner, requests: Requests) {
    this.#owner = owner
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
    return isList(options?.to)
      ? this.#sendToList(channel, value, options, options.to)
      : this.#sendOne(channel, value, options as AddressedOptions)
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

    return sendToEach(list, sendToListEntry, this.#owner.isSelf)
  }

  /** Sends to one recipient, or to everyone. The promise has the message's `id` as a property. */
  #sendOne(channel: string, value: unknown, options: AddressedOptions | undefined) {
    // The options are not checked yet, because invalid ones must reject the promise and not throw.
    const isReliable = options?.reliable !== false
    const recipient = options?.to as Partial<Endpoint> | undefined
    const id = newMessageId({
      isForAllEndpoints: !recipient?.connectionId,
      wantsReceipt: isReliable && this.#owner.wantsReceipts === true,
    })

    const sending = this.#encodeAndSend({ id, channel }, value, options)
    const result = Object.assign(sending, { id: toBase64url(id) })
    if (isReliable) {
      this.#owner.onSend?.(channel, value, options?.to, result)
    }

    return result
  }

  /** `mailable` is the message's id and channel, which the owner needs to put it in a mailbox. */
  async #encodeAndSend(
    mailable: Mailable,
    value: unknown,
    options: AddressedOptions = {},
  ): Promise<Receipt> {
    const owner = this.#owner
    checkSendOptions('send', options, owner.extraOptions)
    owner.assertMaySend(options.to)

    const header = { kind: 'message', ...mailable } as const
    const bytes = encodeMessage(owner.room, { ...header, value, isCompressed: false })
    checkSize('send', bytes, options)

    const unsentCount = options.reliable === false ? 0 : 1
    this.unsent += unsentCount

    try {
      const sending = this.#transmit(mailable.channel, bytes, options, mailable)
      owner.tracer?.traceMessage(header, bytes.length, sending)
      return { id: toBase64url(mailable.id), via: await sending }
    } finally {
      this.unsent -= unsentCount
    }
  }

  async request(channel: string, value: unknown, options: AddressedOptions = {}): Promise<unknown> {
    const owner = this.#owner
    checkSendOptions('request', options)
    owner.assertMaySend(options.to)

    if (options.to === undefined) {
      throw new TypeError('request: `to` is missing; name a peer')
    }

    const endpoint = owner.findOwnEndpoint?.(options.to) ?? owner.findEndpoint(options.to)
    const requestNumber = ++this.#lastRequestNumber
    const id = newMessageId({ isForAllEndpoints: false, wantsReceipt: false })

    const header = { kind: 'request', channel, id } as const
    const bytes = encodeMessage(owner.room, {
      ...header,
      value,
      isCompressed: false,
      requestNumber,
    })
    checkSize('request', bytes, options)

    const sending = this.#transmit(channel, bytes, { ...options, to: endpoint })
    owner.tracer?.traceMessage(header, bytes.length, sending)

    return this.#requests.waitForReply({ endpoint, requestNumber, sending }, options)
  }

  /** Passes the message to the owner, after compressing it if the channel asks for that. */
  #transmit(
    channel: string,
    bytes: Uint8Array,
    options: OwnerSendOptions,
    mailable?: Mailable,
  ): Promise<Via> {
    const send = (finalBytes: Uint8Array, finalOptions: OwnerSendOptions) =>
      this.#owner.send(finalBytes, finalOptions, mailable)

    const queue = this.#compressionQueues.get(channel)
    if (queue === undefined) {
      return send(bytes, options)
    }

    return loadCompression().then((code) => code.sendCompressed(bytes, options, queue, send))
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
