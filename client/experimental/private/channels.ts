// Implements `routes.channel()`. A *private route* carries a message through three other peers, to
// hide who writes to whom. This file reuses the client's ordinary `Channels`, but has them send
// through sender.ts instead of over links, and feeds them the messages from inbox.ts. Recipients
// are given by their private addresses. Streams and files are not supported.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { decodeMessage } from '../../../protocol/core/channels/messages.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { PrivateAddress } from '../../../protocol/experimental/private/address.ts'
import {
  BODY_ID_BYTES,
  type EnvelopeBody,
} from '../../../protocol/experimental/private/crypto/envelope.ts'
import {
  DEFAULT_TICK_MS,
  PRIVATE_MESSAGE_BYTES_MAX,
  SEND_TIMEOUT_TICKS,
} from '../../../protocol/experimental/private/limits.ts'
import {
  type ChannelOptions,
  Channels,
  type Contact,
  checkOptions,
  type Endpoint,
  type HandleEvents,
  NO_ROOM,
  type OpenHandle,
  type Resource,
  refuseUnknown,
  type SendOptions,
  type To,
  type Via,
} from '../../host/index.ts'
import type { PrivateChannel, PrivateSendOptions } from './api.ts'
import type { RoutesContext } from './context.ts'
import { resolveRecipient } from './recipient.ts'
import type { PrivateSender } from './sender.ts'

/**
 * `Channels` addresses each request and reply to an `Endpoint`, which is normally one tab of a
 * peer. On a private route we know only the peer's address, so this class presents it as one.
 */
class AddressEndpoint implements Endpoint {
  readonly id: PeerId
  readonly connectionId: string
  readonly address: PrivateAddress
  /** How we send to it. Unlike a message, a reply never goes to the recipient's mailbox. */
  readonly sendsAs: 'message' | 'reply'

  constructor(address: PrivateAddress, sendsAs: 'message' | 'reply') {
    this.id = address.id
    this.connectionId = address.id
    this.address = address
    this.sendsAs = sendsAs
  }
}

type OrdinaryChannel = ReturnType<Channels<Contact>['open']>

export class PrivateChannels {
  readonly #resource: Resource<HandleEvents>
  /** `connect` sets these two before the resource is ready. Until then, all calls wait. */
  #context!: RoutesContext
  #sender!: PrivateSender
  readonly #channels: Channels<Contact>
  readonly #wrappers = new WeakMap<object, PrivateChannel>()

  constructor(resource: Resource<HandleEvents>) {
    this.#resource = resource
    this.#channels = new Channels({
      room: NO_ROOM,
      shared: resource,
      // A route carries only one message every few seconds, so we do not spend one on telling the
      // peer that a request was cancelled.
      cancelsSilently: true,
      send: (bytes, options, message) => this.#send(bytes, options, message?.id),
      findEndpoint: (to) => this.#findEndpoint(to),
      // The only right that private routes need is `mail`, which was checked when they were opened.
      assertMaySend: () => {},
      client: {
        openStream: () => Promise.reject(new TypeError('private routes have no streams')),
        dropped: (reason) => this.#context.host.report.dropped(reason),
      },
    })

    resource.closed.addEventListener('abort', () => this.#channels.close(resource.closed.reason))
  }

  connect(context: RoutesContext, sender: PrivateSender): void {
    this.#context = context
    this.#sender = sender
  }

  open(
    name: string,
    options: ChannelOptions<unknown> | undefined,
    handle: OpenHandle,
  ): PrivateChannel {
    // Opening a name twice returns the same ordinary channel, and so the same wrapper.
    const ordinary = this.#channels.open(name, options, handle)
    const channel = this.#wrappers.get(ordinary) ?? this.#wrap(ordinary)
    this.#wrappers.set(ordinary, channel)

    return channel
  }

  /** Resolves when the application has finished with the message. */
  async receive({ from: senderAddress, data }: EnvelopeBody, via: Via): Promise<void> {
    const decoded = decodeMessage(data)
    if (decoded === undefined) {
      return this.#context.host.report.dropped('malformed')
    }

    const message = {
      ...decoded,
      from: { id: senderAddress.id },
      // If the message is a request, its reply goes here.
      endpoint: new AddressEndpoint(senderAddress, 'reply'),
      room: NO_ROOM,
      via,
      size: data.length,
      position: undefined,
    }

    return new Promise<void>((resolve) => {
      // `Channels` reports the message's fate through these callbacks. We send the peer no verdict,
      // so we only wait until the message has been refused or the application is done with it.
      const handling = {
        isStored: via === 'mailbox',
        accept() {},
        reject: () => resolve(),
        finish: resolve,
      }

      this.#channels.receive({ ...message, handling })
    })
  }

  /** Restricts an ordinary channel to what private routes support. */
  #wrap({ send, request, on }: OrdinaryChannel): PrivateChannel {
    // The generic timeout is replaced with an error that gives the cause, such as too few hops.
    const explainTimeout = (error: unknown) => {
      const isTimeout = error instanceof WaypostError && error.code === 'timeout'
      throw isTimeout && this.#resource.isReady ? this.#sender.timeoutError('request') : error
    }

    return {
      send: async (message, options) => send(message, this.#readOptions('send', options)),
      request: async (message, options) =>
        request(message, this.#readOptions('request', options)).catch(explainTimeout),
      on: (event, listener, options) =>
        event === 'message'
          ? on('message', listener, options)
          : refuseUnknown('channel.on: unknown event', event, ['message']),
    }
  }

  /** Validates the options of `send` or `request`, and fills in the default timeout. */
  #readOptions(method: string, options: PrivateSendOptions) {
    checkOptions(method, options, ['to', 'timeoutMs', 'signal'])

    if (options?.to === undefined) {
      throw new TypeError(`${method}: \`to\` is missing; pass the address of the recipient`)
    }

    const tickMs = this.#resource.isReady ? this.#context.clock.tickMs : DEFAULT_TICK_MS
    const timeoutMs = options.timeoutMs ?? SEND_TIMEOUT_TICKS * tickMs
    return { ...options, timeoutMs }
  }

  /**
   * Sends an encoded message, request or reply. This method is deliberately not async. An oversized
   * reply must throw synchronously, so that `Channels` catches the error and makes the peer's
   * request fail.
   */
  #send(
    data: Uint8Array,
    { to, ...limits }: SendOptions & { readonly to?: To },
    messageId?: Uint8Array,
  ): Promise<Via> {
    if (data.length > PRIVATE_MESSAGE_BYTES_MAX) {
      const problem = `a private message may be at most ${PRIVATE_MESSAGE_BYTES_MAX} bytes including its channel name, but this one is ${data.length} bytes`
      throw new WaypostError('too-large', problem, { hint: 'Send large data over a normal link.' })
    }

    // Requests and replies come without an id, but every item on a private route needs one.
    const id = messageId ?? this.#context.host.suite.random(BODY_ID_BYTES)

    // Requests and replies are addressed to one of our endpoints. A plain message is addressed to
    // whatever the application has passed as `to`.
    const { address, sendsAs } = to instanceof AddressEndpoint ? to : this.#findEndpoint(to)

    return this.#sender.send({ kind: sendsAs, id, to: address, data }, limits)
  }

  #findEndpoint(to: To | undefined): AddressEndpoint {
    const { addressBook, clock } = this.#context
    const address = resolveRecipient(to, addressBook, clock.time.nowMs())
    return new AddressEndpoint(address, 'message')
  }
}
