// The interfaces through which the core calls the code that a page loads only if it needs it: the
// optional features, and the reports to the edge. The core imports neither.
//
// The public API declares a few things that the core does not implement itself, such as messages to
// offline peers. A feature supplies them with `extendCore()`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { KnownMember, Roster } from '../../protocol/rooms/client/roster.ts'
import type { Contact, MailOptions, To, Via } from './api.ts'
import type { Endpoint } from './base/endpoint.ts'
import type { FeatureStatus } from './base/status-report.ts'
import type { SignOutHooks } from './identity/open-identity.ts'
import type { Handling } from './link/handling.ts'
import type { PeerLink } from './link/peer-link.ts'
import type { DirectExtensions } from './webrtc/direct-path.ts'

/** The room that lists a member. */
export interface ListingRoom {
  readonly name: string
  readonly machine: { readonly roster: Roster }
}

/** All features of one client. host/feature-registry.ts implements it. */
export interface ClientFeatures {
  /** What the features have plugged into the core. */
  readonly extensions: Extensions
  readonly status: FeatureStatus

  readonly peers: {
    /** Passes a message to its feature. Returns false if the feature counts as absent. */
    receive(from: Endpoint, message: Uint8Array): boolean
    /** Handles an endpoint's notice that it has not opened the feature to which we wrote. */
    receiveAbsenceNotice(from: Endpoint, message: Uint8Array): void
  }
  /**
   * Buffers an application's message whose sender is in none of the application's rooms. It is
   * delivered if the sender joins one soon. Otherwise, it is rejected through `handling`.
   */
  holdUntilJoined(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void
  /** Called when a link has switched between direct and relayed, or has gained or lost its path. */
  pathChanged(link: PeerLink): void

  /**
   * Takes away the member's user id and rights if its key is not that user's, and restores them
   * once it is. Call this before trusting `member.access`.
   */
  verifyMember(room: ListingRoom, member: KnownMember): void
  /** Calls `verifyMember` for the members of all rooms. */
  verifyAllMembers(): void
  /** Updates the application's `room.unapproved` after this member has arrived or departed. */
  updateUnapproved(roomName: string, member: KnownMember): void
  /** Called when the members of one of the application's rooms have changed. */
  membersChanged(): void

  /**
   * Called when the client starts closing. `error` is set unless the application asked for that.
   */
  abort(error?: WaypostError): void
  /** Resolves when all features have saved their state. */
  close(): Promise<void>
}

/** Watches a client's links for its reports to the edge. host/report-source.ts implements it. */
export interface Monitor<Room> {
  pathChanged(link: PeerLink): void
  /** Records the link's round-trip time and queue. `hasFailed` also counts a failed message. */
  sampleLink(link: LinkSample, hasFailed?: boolean): void
  /** The edge has accepted our join, or our return after a lost connection. */
  roomEntered(name: string): void
  /** The last moment to send something to this room, or to any if the page is ending. */
  beforeLeaving(room?: Room): void
}

export type LinkSample = Pick<PeerLink, 'roundTripMs' | 'waitingMessages'>

// ---- extension points ---------------------------------------------------------------------------

/** All extension points. In each client, only one feature may supply a given one. */
export interface Extensions extends UserHooks, MetricsHooks, DirectExtensions, SignOutHooks {
  /**
   * Routes the reliable messages of `waypost.channel()`. Without it, they reach only the peers that
   * are in a room with us.
   */
  readonly messageRouter?: MessageRouter
  /** Returns the number of pending posts, which `status().unsent` includes. */
  countPosts?(): number
  /** Called when the application has blocked or unblocked a peer. */
  onBlockChange?(): void
  /** Called when a client, perhaps this one, has connected to an open document at the edge. */
  onDocumentJoin?(documentId: string): void
}

/**
 * The feature `users` supplies these. A peer id is the hash of a key, so it stands for that key
 * here.
 */
interface UserHooks {
  /**
   * Settles when the feature has started up. With a persistent identity, the client's start waits
   * for this, and fails if it rejects.
   */
  readonly ready?: Promise<void>
  /**
   * Returns true if the peer cannot be this user, whatever the edge says. Such a peer is kept out
   * of rooms and topics.
   */
  isImpostor?(userId: string, peerId: string): boolean
  /** Throws if nothing may be sent to this recipient, because its user's key has changed. */
  checkKey?(to: To | undefined): void
  /** Returns the id of the user for whom this key is pinned, without asking the edge. */
  userOfKey?(peerId: string): string | undefined
  /**
   * Returns true if the edge has reported that our identity replaced an earlier one of our user.
   * Other features ask this to find out whether that identity may have left data behind.
   */
  hasPredecessor?(): boolean
}

/** These add to the metrics that the client reports for the edge's dashboard. */
interface MetricsHooks {
  /** Returns our neighbours in all open topics. */
  topicNeighbours?(): Endpoint[]
  /** Counts the client's votes in agreements since the last call. */
  takeConsensusCounts?(): Record<'ballots' | 'votes' | 'decisions' | 'decisionMs', number>
}

// ---- the message router -------------------------------------------------------------------------
//
// The core can send the messages of `waypost.channel()` only over a link. Mail's router sends them
// through the peer's mailboxes instead, and hands back what cannot be mailed.

/**
 * Options of `send()` that the core passes on to the message router, which validates them. They
 * need the feature `mail`.
 */
export const ROUTER_OPTIONS: readonly (keyof MailOptions)[] = [
  'ttlMs',
  'copyToSelf',
  'keepForNextLogin',
]

export const OPEN_MAIL_HINT = "Call `openMail(waypost)`, from 'waypost/mail'."

/** `what` is the subject of the message, such as 'send: ttlMs'. */
export function mailRequiredError(what: string): WaypostError {
  return new WaypostError('unsupported', `${what} needs the feature mail`, { hint: OPEN_MAIL_HINT })
}

/**
 * Chooses how a message travels. The feature `mail` implements it, and adds mailboxes as a route.
 */
export interface MessageRouter {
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

// ---- tracing ------------------------------------------------------------------------------------
//
// The core and the features record spans for the edge's trace collector through this interface,
// which ../features/monitoring/ implements. A span is the part of one message or task that happens
// on this client.

export interface Tracer {
  /** Returns the function that ends the span, or undefined if the span is not sampled. */
  start(span: SpanStart): ((outcome: SpanOutcome) => void) | undefined
  /**
   * Records the whole span of a message. `route` is a promise if we send the message, and otherwise
   * the route by which it has arrived.
   */
  traceMessage(message: TracedMessage, bytes: number, route: Promise<Via> | Via): void
}

export interface SpanStart {
  readonly type: 'message' | 'request' | 'topic message' | 'task' | 'round'
  /** 16 random bytes that all ends know. They become the id of the trace. */
  readonly id: Uint8Array
  readonly bytes: number
  readonly isSender: boolean
}

/** A successful span ends with the route that its data has taken, or as `done` if it names none. */
export type SpanOutcome = 'failed' | 'done' | 'direct' | 'relay'

interface TracedMessage {
  readonly kind: 'message' | 'request'
  readonly channel: string
  readonly id: Uint8Array
}
