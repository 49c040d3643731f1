// Implements `routes.channel()`. A *private route* carries a message through three other peers, to
// hide who writes to whom. This file reuses the client's ordinary `Channels`, but has them send
// through user.ts instead of over links, and feeds them the messages from inbox.ts. Recipients are
// given by their private addresses. Streams and files are not supported.

import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { decodeMessage } from '../../protocol/core/channels/messages.ts'
import { isPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
import { type PrivateAddress, tryDecodeAddress } from '../../protocol/private/address.ts'
import { BODY_ID_BYTES, type EnvelopeBody } from '../../protocol/private/crypto/envelope.ts'
import { PRIVATE_MESSAGE_BYTES_MAX, SEND_TIMEOUT_TICKS } from '../../protocol/private/limits.ts'
import {
  type ChannelOptions,
  type Contact,
  checkOptions,
  type Endpoint,
  type OpenHandle,
  type SendOptions,
  type To,
  type Via,
} from '../core/index.ts'
import { Channels, refuseUnknown } from '../core/internals.ts'
import type { PrivateChannel, PrivateSendOptions } from './api.ts'
import type { RoutesContext } from './context.ts'
import type { RunningUser } from './user.ts'

/**
 * `Channels` addresses requests and replies to an `Endpoint`. A private route has only an address,
 * so we wrap the address in an object of that shape.
 */
interface Recipient extends Endpoint {
  readonly address: PrivateAddress
  /** What we send to it. A reply never goes to the recipient's mailbox. */
  readonly kind: 'message' | 'reply'
}

const toRecipient = (address: PrivateAddress, kind: Recipient['kind']): Recipient => ({
  id: address.id,
  connectionId: address.id,
  address,
  kind,
})

export class PrivateChannels {
  readonly #context: RoutesContext
  readonly #user: RunningUser
  readonly #channels: Channels<Contact>
  readonly #wrappers = new WeakMap<object, PrivateChannel>()

  constructor(context: RoutesContext, user: RunningUser) {
    this.#context = context
    this.#user = user
    this.#channels = new Channels({
      room: '',
      // A route carries only one message every few seconds, so we do not spend one on telling the
      // peer that a request was cancelled.
      cancelsSilently: true,
      send: (bytes, options, mailable) => this.#send(bytes, options, mailable?.id),
      findEndpoint: (to) => toRecipient(this.#resolveAddress(to), 'message'),
      assertMaySend: () => {},
      openStream: () => Promise.reject(new TypeError('private routes have no streams')),
      dropped: context.host.report.dropped,
    })

    context.closed.addEventListener('abort', () => this.#channels.close(context.closed.reason))
  }

  open(
    name: string,
    options: ChannelOptions<unknown> | undefined,
    handle: OpenHandle,
  ): PrivateChannel {
    // Opening a name twice returns the same ordinary channel, and so the same wrapper.
    const ordinary = this.#channels.open(name, options, handle)
    const { send, request, on } = ordinary
    const channel = this.#wrappers.get(ordinary) ?? {
      send: async (message, sendOptions) => send(message, this.#readOptions('send', sendOptions)),
      request: async (message, sendOptions) =>
        request(message, this.#readOptions('request', sendOptions)).catch((error: unknown) => {
          const isTimeout = error instanceof WaypostError && error.code === 'timeout'
          // Replace the generic timeout with an error that gives the cause, such as too few hops.
          throw isTimeout ? this.#user.timeoutError('request') : error
        }),
      on: (event, listener) =>
        event === 'message'
          ? on('message', listener)
          : refuseUnknown('channel.on: unknown event', event, ['message']),
    }

    this.#wrappers.set(ordinary, channel)
    return channel
  }

  /** Returns a promise if the application handles the message asynchronously. */
  receive({ from, data }: EnvelopeBody, via: Via): Promise<unknown> | undefined {
    const decoded = decodeMessage(data)
    if (decoded === undefined) {
      this.#context.host.report.dropped('malformed')
      return
    }

    const sender = { endpoint: toRecipient(from, 'reply'), from: { id: from.id }, room: '' }
    const message = { ...decoded, ...sender, via, size: data.length, position: undefined }

    // The sender is never told whether a message was accepted or refused. The inbox only needs to
    // know when the application has finished with it, so both outcomes resolve the promise.
    return new Promise<void>((finish) => {
      const handling = { isStored: via === 'mailbox', accept() {}, refuse: () => finish(), finish }
      this.#channels.receive({ ...message, handling })
    })
  }

  /** Validates the options of `send` or `request`, and fills in the default timeout. */
  #readOptions(method: string, options: PrivateSendOptions) {
    checkOptions(method, options, ['to', 'timeoutMs', 'signal'])

    if (options?.to === undefined) {
      throw new TypeError(`${method}: \`to\` is missing; pass the address of the recipient`)
    }

    const timeoutMs = options.timeoutMs ?? SEND_TIMEOUT_TICKS * this.#context.clock.tickMs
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
    id?: Uint8Array,
  ): Promise<Via> {
    if (data.length > PRIVATE_MESSAGE_BYTES_MAX) {
      const problem = `a private message may be at most ${PRIVATE_MESSAGE_BYTES_MAX} bytes including its channel name, but this one is ${data.length} bytes`
      throw new WaypostError('too-large', problem, { hint: 'Send large data over a normal link.' })
    }

    // Only a plain message comes with an id, and with `to` as the application has given it.
    if (id !== undefined) {
      const address = this.#resolveAddress(to as To)
      return this.#user.send({ kind: 'message', id, to: address, data }, limits)
    }

    // For a request or a reply, `Channels` passes back the `Recipient` that it got from us.
    const { address, kind } = to as Recipient
    const newId = this.#context.host.suite.random(BODY_ID_BYTES)
    return this.#user.send({ kind, id: newId, to: address, data }, limits)
  }

  /** Returns the newest address of a recipient, which is given by an address or by its peer id. */
  #resolveAddress(to: To): PrivateAddress {
    const text = typeof to === 'string' ? to.trim() : (to as Partial<Contact>).id
    if (typeof text !== 'string') {
      throw new TypeError('`to` must be an address, a peer or its id')
    }

    const givenAddress = isPeerId(text) ? this.#findContact(text) : toAddress(text)
    const address = this.#context.book.newest(givenAddress)
    if (address.endSeconds * 1_000 < this.#context.clock.time.nowMs()) {
      throw new WaypostError('not-found', `the address of ${address.id} has expired`, {
        hint: 'Ask for a new address.',
      })
    }

    return address
  }

  #findContact(id: PeerId): PrivateAddress {
    const address = this.#context.book.contacts.get(id)
    if (address === undefined) {
      throw new WaypostError('not-found', `no private address of ${id} is known`, {
        hint: 'Ask the peer for its address.',
      })
    }

    return address
  }
}

function toAddress(text: string): PrivateAddress {
  const address = tryDecodeAddress(fromBase64url(text) ?? new Uint8Array())
  if (address === undefined) {
    throw new RangeError(
      '`to` is not an address from `routes.address()`; check that it is complete',
    )
  }

  return address
}
