// The points at which the core calls into features. The core declares a few things in its public
// API that it does not implement itself, such as messages to offline peers and `room.addMedia`. A
// feature supplies them with `extendCore()`.
//
// A *link* is the connection to one endpoint of a peer, such as a browser tab.

import type { Share } from '../../protocol/core/base/traffic.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import type { Fields, Receipt, Room, To, Via } from './api.ts'
import type { Endpoint, PeerId } from './base/endpoint.ts'
import type { FeatureStatus } from './base/status-report.ts'
import type { SignOutHooks } from './identity/identity.ts'
import type { Handling } from './link/handling.ts'
import type { PeerLink } from './link/peer-link.ts'
import type { Relay } from './link/relay-path.ts'
import type { MessageRouter } from './message-router.ts'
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
  readonly mailRouter?: MessageRouter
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
  verifyMember(room: Relay, member: KnownMember): void
  /** Checks the members of all rooms again. */
  verifyAllMembers(): void
  /** Updates `room.unapproved` after this member has arrived or departed. */
  updateUnapproved(room: string, member: KnownMember): void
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
