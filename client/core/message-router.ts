// The contract between the core and the feature `mail`, for the messages of `waypost.channel()`.
//
// The core can send a message only over a *link*, the connection to one running client (*endpoint*)
// of a peer. Mail's router sends it through the peer's mailboxes instead, and hands back what
// cannot be mailed.

import type { Contact, MailOptions, MailReceipt, To, Via } from './api.ts'
import type { Endpoint, PeerId } from './base/endpoint.ts'
import type { Handling } from './link/handling.ts'

/**
 * Options of `send()` that the core passes on to the message router, which validates them. They
 * need the feature `mail`.
 */
export const ROUTER_OPTIONS: readonly (keyof MailOptions)[] = [
  'ttlMs',
  'copyToSelf',
  'keepForNextLogin',
]

/**
 * Chooses how a message travels. The feature `mail` implements it, and adds mailboxes as a route.
 */
export interface MessageRouter {
  /** Called by `extendCore()`, to give the router access to the client's channels. */
  install(port: RouterPort): void
  /**
   * Number of undelivered messages that no call of `send()` is waiting for. `status().unsent`
   * includes it.
   */
  readonly unsent: number
  /** Returns a list in `to` without this client's own identity or user, if it names others too. */
  withoutSelf(list: readonly To[]): readonly To[]
  /** Sends a reliable message. The application's `send()` settles with the result. */
  send(message: RoutedMessage): Promise<Via>
  /** Shares a message from a link with the device's other tabs, and then calls `deliver`. */
  receive(message: LinkedMessage, deliver: () => void): void
  /** Called when the application adds a listener to one of the client's channels. */
  listenerAdded(event: string): void
  /**
   * Reports the id of each message that has left this device, from any tab, until the signal
   * aborts. It starts with those that have left earlier and are still in the outbox.
   */
  watchSent(listener: (messageId: string) => void, signal: AbortSignal): void
  /** Stops trying to send a message of any tab, also one that was written before a reload. */
  cancel(messageId: string): void
}

/** What the core offers to the message router. */
export interface RouterPort {
  /**
   * Passes a message to one of the client's channels, after the router has received it over its own
   * transport.
   */
  deliver(parties: MessageParties, data: Uint8Array, via: Via, handling: Handling): void
  /** Returns the endpoint that a message to this recipient would reach over a link right now. */
  findEndpoint(to: To): Endpoint | undefined
  /**
   * Like `findEndpoint`, but throws the error of `send()` for an invalid `to` or a closed client.
   */
  checkAndFindEndpoint(to: To): Endpoint | undefined
  /** Sends a message over that link. Settles when the link has delivered it or given up. */
  sendByLink(to: To, data: Uint8Array, options: MailOptions): Promise<Via>
  /** Returns the names of the channels that have a listener for this event. */
  channelsWithListener(event: 'message' | 'receipt'): string[]
  emitReceipt(receipt: MailReceipt, channel: string): void
  /**
   * Like `peers.isBlocked`, but reads the storage, so it also covers peers that were blocked in
   * other tabs. Rejects if the read fails, so that the router can try again later.
   */
  isBlocked(peer: PeerId): Promise<boolean>
}

export interface MessageParties {
  readonly from: Contact
  /** Set on a copy of a message that our own identity has sent to this recipient. */
  readonly to?: Contact
}

/** An outgoing message that the router is to deliver. */
export interface RoutedMessage {
  readonly to: To
  readonly channel: string
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly options: MailOptions
}

/** An incoming message that has arrived over a link. */
export interface LinkedMessage {
  readonly from: Contact
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly via: Via
}
