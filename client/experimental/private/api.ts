// The types of `waypost/experimental/private`.
//
// A private message passes through three other peers, called *hops*, one from each *layer*: entry,
// middle and delivery. It travels in a *cell*, a packet of fixed size.

import type {
  CallOptions,
  ChannelEvents,
  ChannelOptions,
  Contact,
  Handle,
  HandleOptions,
  On,
  PeerId,
  Receipt,
} from '../../host/index.ts'

/** The options of `openPrivateRoutes()`. */
export interface PrivateRoutesOptions extends HandleOptions {
  /**
   * Whether to also act as a hop and forward other users' cells. With `true`, the edge chooses the
   * layer. Default: true in Node, Bun and Deno, and false elsewhere.
   */
  readonly hop?: boolean | 'entry' | 'middle' | 'delivery'
  /**
   * Hops whose operators you trust. If the list is not empty, the entry hop is always chosen from
   * it. These hops are also preferred as delivery hops.
   */
  readonly trustedHops?: readonly PeerId[]
  /**
   * Whether to exchange addresses with room members that also set this option. A peer that has your
   * address can find out when you send messages. Default: false.
   */
  readonly shareAddress?: boolean
}

/**
 * The handle that `openPrivateRoutes()` returns. While the network lacks hops or users, its `state`
 * is `offline`, and its `error` is `too-few-peers` with the numbers. `send` rejects with that error
 * at once, unless the routes have been `online` before, in which case it waits for them to recover.
 */
export interface PrivateRoutes extends Handle {
  /** Resolves to this handle once it has the list of hops, even if there are too few. */
  readonly ready: Promise<PrivateRoutes>
  /**
   * Opens a named channel. Calling it again with the same name returns the same channel.
   *
   * @example
   * routes.channel<string>('tips').on('message', (text) => console.log(text))
   */
  channel<Message = unknown, Reply = unknown>(
    name: string,
    options?: ChannelOptions<Message>,
  ): PrivateChannel<Message, Reply>
  /**
   * Resolves to an address that lets others write to you for 30 days. With `renew`, your mailbox
   * stops accepting all earlier addresses. The default timeout is the same as for `send`.
   *
   * @throws {WaypostError} `too-few-peers` if the network has no delivery hop.
   * @example
   * console.log(`Write to me at ${await routes.address()}`)
   */
  address(options?: CallOptions & { readonly renew?: boolean }): Promise<string>
  /**
   * Returns whether messages can be sent, and how many hops and users the network has.
   *
   * @example
   * const { isReady, users } = routes.status()
   */
  status(): PrivateStatus
}

/** The result of `routes.status()`. */
export interface PrivateStatus {
  /**
   * False while messages cannot be sent, because there are too few hops or users, or no working
   * route.
   */
  readonly isReady: boolean
  readonly hops: number
  readonly users: number
  /**
   * The layer in which this client serves as a hop. Undefined if it is not a hop, or if the
   * directory has no free slot for it.
   */
  readonly layer: 'entry' | 'middle' | 'delivery' | undefined
}

/** The options of `send()` and `request()` on a private channel. */
export interface PrivateSendOptions extends CallOptions {
  /**
   * The recipient's address, or a peer whose address is known because it has written to you or has
   * shared the address in a room.
   */
  readonly to: string | Contact
}

/** A named channel whose messages travel over private routes. */
export interface PrivateChannel<Message = unknown, Reply = unknown> {
  /**
   * Sends a message. Resolves with `via: 'relay'` once the peer has received it, or with
   * `via: 'mailbox'` once it is stored for the peer. The default timeout is 4 minutes.
   *
   * @throws {WaypostError} `too-few-peers`, `not-found`, `too-large`, `queue-full`, `timeout`,
   * `aborted` or `closed`.
   * @example
   * await routes.channel('tips').send('Check the March invoices.', { to: address })
   */
  send(message: Message, options: PrivateSendOptions): Promise<Receipt>
  /**
   * Sends a request, and resolves to the value that the peer's listener returns. Both peers must be
   * online.
   *
   * @example
   * const answer = await routes
   *   .channel('questions')
   *   .request('Is it safe to talk?', { to: address })
   */
  request(message: Message, options: PrivateSendOptions): Promise<Reply>
  readonly on: On<Pick<ChannelEvents<Message, Reply, Contact>, 'message'>>
}
