// The points at which the core calls into optional features. The core declares a few things in its
// public API that it does not implement itself, such as messages to offline peers.
// A feature supplies them with `extendCore()`.

import type { Share } from '../../protocol/core/base/traffic.ts'
import type { To } from './api.ts'
import type { Endpoint, PeerId } from './base/endpoint.ts'
import type { SignOutHooks } from './identity/open-identity.ts'
import type { MessageRouter } from './message-router.ts'
import type { DirectExtensions } from './webrtc/direct-path.ts'

/** All extension points. In each client, only one feature may supply a given one. */
export interface Extensions
  extends UserHooks,
    TrafficHooks,
    MetricsHooks,
    DirectExtensions,
    SignOutHooks {
  /** Called when the application has blocked or unblocked a peer. */
  onBlockChange?(): void
  /** Called when a client, perhaps this one, has connected to an open document at the edge. */
  onDocumentJoin?(documentId: string): void
}

/**
 * The feature `users` supplies these. It remembers (*pins*) each user's key on this device. A peer
 * id is the hash of a key, so it stands for that key here.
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

/** These decide how and when the client's data travels. */
interface TrafficHooks {
  /**
   * Routes the reliable messages of `waypost.channel()`. Without it, they reach only the peers that
   * are in a room with us.
   */
  readonly messageRouter?: MessageRouter
  /** Limits the bandwidth of all streams, both the application's and those of features. */
  readonly streamShaper?: StreamShaper
  /** Returns true during latency-sensitive traffic that the core cannot see, such as a call. */
  hasRealtimeTraffic?(): boolean
}

export interface StreamShaper {
  /**
   * Waits for a stream's turn to send, and resolves to the number of bytes that it may send then.
   * Returns undefined if it may send all of them at once.
   */
  waitForTurn(to: Endpoint, trafficClass: Share, bytes: number): Promise<number> | undefined
  /** Data counts as `sent` when the endpoint has acknowledged it. */
  countStreamData(endpoint: Endpoint, direction: 'sent' | 'received', bytes: number): void
}

/** These add to the metrics that the client reports for the edge's dashboard. */
interface MetricsHooks {
  /** Returns our connections to the neighbours in all open topics. */
  topicLinks?(): { peer: PeerId; direct: boolean; roundTripMs: number | undefined }[]
  /** Counts the client's votes in agreements since the last call. */
  takeConsensusCounts?(): Record<'ballots' | 'votes' | 'decisions' | 'decisionMs', number>
}
