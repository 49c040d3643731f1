// The points at which the core calls into features. The core declares a few things in its public
// API that it does not implement itself, such as messages to offline peers and `room.addMedia`. A
// feature supplies them with `extendCore()`.
//
// A *link* is the connection to one endpoint of a peer, such as a browser tab.

import type { Share } from '../../protocol/core/base/traffic.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import type { Contact, Fields, MailOptions, MailReceipt, Receipt, Room, To, Via } from './api.ts'
import type { FeatureStatus } from './base/status-report.ts'
import type { Endpoint, PeerId } from './base/types.ts'
import type { SignOutHooks } from './identity/open-identity.ts'
import type { Handling } from './link/handling.ts'
import type { PeerLink } from './link/peer-link.ts'
import type { Relay } from './link/relay-path.ts'
import type { DirectExtensions } from './webrtc/direct-path.ts'

/**
 * The extension points of the core. In each client, only one feature may use a given extension
 * point.
 */
export interface Extensions extends DirectExtensions, SignOutHooks {
  /**
   * Routes the reliable messages of the client's own channels. Without a router, these messages
   * travel only over links.
   */
  readonly messageRouter?: MessageRouter
  /**
   * Controls when streams may send. This applies to the streams of the application and of all
   * features.
   */
  readonly streamShaper?: StreamShaper
  /**
   * `connect()` waits for this, and fails if it rejects. It must be supplied as soon as the feature
   * is opened.
   */
  readonly ready?: Promise<void>
  /** Returns true if the edge has reported that this client's identity replaced another. */
  hasPredecessor?(): boolean
  /**
   * Returns true if this key cannot be the user's, whatever the edge says. Such a peer is kept out
   * of rooms and topics.
   */
  isImpostor?(userId: string, id: string): boolean
  /** Called when the application has blocked or unblocked a peer. */
  onBlockChange?(): void
  /** Throws if nothing may be sent to this recipient, because its user's key has changed. */
  checkKey?(to: To | undefined): void
  /**
   * Returns the user for whom this device has stored (pinned) this key, without asking the edge.
   */
  userOfKey?(id: string): string | undefined
  /** Implements `room.addMedia`, including the checks of its arguments. */
  addMedia?(room: Room<Fields>, ...args: Parameters<Room['addMedia']>): () => void
  /**
   * Returns true while the feature has latency-sensitive traffic that does not pass through the
   * links.
   */
  hasRealtimeTraffic?(): boolean
  /** Returns the links to the neighbours of all open topics, for the edge's dashboard. */
  topicLinks?(): { peer: PeerId; direct: boolean; roundTripMs: number | undefined }[]
  /** Counts the client's votes in agreements since the last call, for the edge's dashboard. */
  takeConsensusCounts?(): Record<'ballots' | 'votes' | 'decisions' | 'decisionMs', number>
}

// ---- reports and traces -------------------------------------------------------------------------

/** Watches a client for its reports to the edge. host/report-source.ts implements it. */
export interface Monitor {
  linkChanged(link: PeerLink): void
  /** Called when a link has taken a message, or has failed to deliver one. */
  linkUsed(link: Pick<PeerLink, 'roundTripMs' | 'waitingMessages'>, hasFailed?: boolean): void
}

export interface SpanStart {
  readonly type: 'message' | 'request' | 'topic message' | 'task'
  /** 16 random bytes that all ends know. They become the id of the trace. */
  readonly id: Uint8Array
  readonly bytes: number
  readonly isSender: boolean
}

export type SpanOutcome = 'failed' | 'done' | 'direct' | 'relay'

export interface Tracer {
  /** Returns the function that ends the span, or undefined if the span is not sampled. */
  start(span: SpanStart): ((outcome: SpanOutcome) => void) | undefined
  /** `outcome` is the result of sending the message, or the route by which it has arrived. */
  traceMessage(
    message: {
      readonly kind: 'message' | 'request'
      readonly channel: string
      readonly id: Uint8Array
    },
    bytes: number,
    outcome: Promise<Via> | Via,
  ): void
}

// ---- routing messages outside rooms -------------------------------------------------------------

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
  /** True if the recipient is this client's own identity or user, which a list in `to` skips. */
  isSelf(to: To): boolean
  /** Sends a reliable message. The application's `send()` settles with the result. */
  send(message: RoutedMessage): Promise<Via>
  /**
   * Inspects a message that arrived over a link. The router either calls `deliver` to pass it to
   * the application, or acknowledges or refuses it itself, through the message's `handling`.
   */
  receive(message: LinkedMessage, deliver: (handling: Handling) => void): void
  /**
   * Called when a peer has left or become unreachable, so that its link cannot deliver messages for
   * now.
   */
  peerLeft(peer: PeerId): void
  /** Called when the application adds a listener to one of the client's channels. */
  listenerAdded(event: string): void
  /**
   * Reports the id of each message that has left this device, from any tab, until the signal
   * aborts. It starts with those that have left earlier and are still in the outbox.
   */
  watchSent(listener: (id: string) => void, signal: AbortSignal): void
  /** Stops trying to send a message of any tab, also one that was written before a reload. */
  cancel(id: string): void
}

/** What the core offers to the message router. */
export interface RouterPort {
  /**
   * Passes a message to one of the client's channels, after the router has received it over its own
   * transport.
   */
  deliver(
    parties: { from: Contact; to?: Contact },
    data: Uint8Array,
    via: Via,
    handling: Handling,
  ): void
  /**
   * Returns the endpoint that a message to this recipient would reach over a link right now. If
   * `what` names a call of the application, this throws when `to` is invalid or the client is
   * closed.
   */
  findEndpoint(to: To, what?: string): Endpoint | undefined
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
  readonly endpoint: Endpoint
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly via: Via
  readonly handling: Handling
}

// ---- bandwidth limits for streams ---------------------------------------------------------------

export interface StreamShaper {
  /**
   * Resolves to the number of bytes that the stream may send now. Returns undefined if it may send
   * all of them at once.
   */
  turn(to: Endpoint, share: Share, bytes: number): Promise<number> | undefined
  /** Data counts as `sent` when the endpoint has acknowledged it. */
  countStreamData(endpoint: Endpoint, direction: 'sent' | 'received', bytes: number): void
}

// ---- all features together ----------------------------------------------------------------------

/** All features of one client, as the core sees them. host/feature-registry.ts implements it. */
export interface ClientFeatures {
  readonly extensions: Extensions
  readonly status: FeatureStatus
  /** Tells features what the application sends on the client's own channels. */
  readonly onSend: SendListener
  /** Passes a message to the feature that it is addressed to. */
  receive(from: Endpoint, message: Uint8Array): void
  /**
   * Holds a message from an endpoint that may be about to appear in one of the application's rooms.
   */
  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void
  linkChanged(link: PeerLink): void
  /** Asks `isImpostor` about a member. Call this before trusting the user id that it comes with. */
  checkUser(room: Relay, member: KnownMember): void
  /** Checks the members of all rooms again. */
  checkUsers(): void
  /** Updates `room.unapproved` after this member has arrived or departed. */
  checkUnapproved(room: string, member: KnownMember): void
  membersChanged(): void
  /**
   * Called when the client starts closing. `cause` is set unless the application asked for that.
   */
  abort(cause?: unknown): void
  /** Resolves when all features have saved their state. */
  close(): Promise<void>
}

/** Called for each recipient of a reliable `send()`, before its arguments have been checked. */
export type SendListener = (
  channel: string,
  message: unknown,
  to: To | undefined,
  sending: Promise<Receipt> & { readonly id: string },
) => void
