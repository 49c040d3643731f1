// The types of `waypost/private`.

import type {
  CallOptions,
  ChannelEvents,
  ChannelOptions,
  Closable,
  Contact,
  On,
  PeerId,
  Receipt,
} from '../core/index.ts'

/** `timeoutMs` and `signal` limit the opening. */
export interface PrivateRoutesOptions extends CallOptions {
  /** Also forward the cells of others. With `true`, the edge chooses the layer. Default: true in Node, false in browsers. */
  readonly hop?: boolean | 'entry' | 'middle' | 'delivery'
  /** Hops whose owners you know. Messages then leave only through an entry hop of this list. They are preferred for delivery too. */
  readonly trustedHops?: readonly PeerId[]
  /** Exchanges addresses with the members of our rooms that do so too. A peer with our address can find out when we send. Default: false. */
  readonly shareAddress?: boolean
}

export interface PrivateRoutes extends Closable {
  /** The same name gives the same channel. */
  channel<Message = unknown, Reply = unknown>(
    name: string,
    options?: ChannelOptions<Message>,
  ): PrivateChannel<Message, Reply>
  /** Resolves to a text that lets others write to us for 30 days. With `renew`, our mailbox refuses all earlier addresses. Times out like `send`. */
  address(options?: CallOptions & { readonly renew?: boolean }): Promise<string>
  status(): PrivateStatus
}

export interface PrivateStatus {
  /** False while messages wait for more hops or users, or for a route. */
  readonly isReady: boolean
  readonly hops: number
  readonly users: number
  /** The layer in which this client is a hop. Undefined also if the directory has no place for it. */
  readonly layer: 'entry' | 'middle' | 'delivery' | undefined
}

export interface PrivateSendOptions extends CallOptions {
  /** An address. Or a peer that has written to us, or that has shared its address in a room. */
  readonly to: string | Contact
}

export interface PrivateChannel<Message = unknown, Reply = unknown> {
  /**
   * Resolves with `via: 'relay'` when the peer has the message, or with `via: 'mailbox'`. The default timeout is 4 minutes.
   * Rejects with `too-few-peers`, `not-found`, `too-large`, `queue-full`, `timeout`, `aborted` or `closed`.
   */
  send(message: Message, options: PrivateSendOptions): Promise<Receipt>
  /** Resolves with what a listener of the peer returns. Both must be online. */
  request(message: Message, options: PrivateSendOptions): Promise<Reply>
  readonly on: On<Pick<ChannelEvents<Message, Reply, Contact>, 'message'>>
}
