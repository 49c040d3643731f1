// The configuration, inputs and effects of the peer exchange machine, with which connected peers
// tell each other about other peers (as signed announcements) and about edges.

import type { DropReason } from '../../core/base/drops.ts'
import type { Random, ToWallClock } from '../../core/base/machine-interface.ts'
import type { ReferredEdge } from './edge-table.ts'
import type { AnnouncedPeer } from './peer-table.ts'

/** `unverified` means that an announcement was not signed by the peer that it describes. */
export type PexDrop = DropReason | 'expired' | 'unverified'

/** The outcome of verifying an announcement. `invalid` means that it is malformed or forged. */
export type Verification = AnnouncedPeer | 'expired' | 'invalid'

export type PeerExchangeInput =
  /** The edges that peers recommended in earlier sessions. */
  | { readonly kind: 'edgesRestored'; readonly edges: readonly ReferredEdge[] }
  /**
   * A peer has connected. `isInCrowd` marks a relayed link in a large room, which usually exists
   * only to carry the room's key. Querying such a peer at once would make joining the room half as
   * expensive again, so it waits for the periodic query.
   */
  | { readonly kind: 'linked'; readonly peer: string; readonly isInCrowd?: boolean }
  | { readonly kind: 'unlinked'; readonly peer: string }
  | { readonly kind: 'message'; readonly peer: string; readonly bytes: Uint8Array }
  /** The edge has sent a sample of announcements. */
  | { readonly kind: 'sampleReceived'; readonly records: readonly Uint8Array[] }
  /** The reply to a `verify` effect. */
  | {
      readonly kind: 'verified'
      readonly task: number
      readonly result: Verification
    }
  /** The client needs more peers or edges now. */
  | { readonly kind: 'queryNow' }
  | { readonly kind: 'wake' }

export type PeerExchangeEffect =
  | { readonly kind: 'send'; readonly peer: string; readonly bytes: Uint8Array }
  /**
   * The host should verify an announcement and reply with `verified`. Only one verification runs at
   * a time.
   */
  | { readonly kind: 'verify'; readonly task: number; readonly bytes: Uint8Array }
  /**
   * The list of recommended edges has changed. The host should store it, and try these edges if no
   * other edge answers.
   */
  | { readonly kind: 'edgesChanged'; readonly edges: readonly ReferredEdge[] }
  | { readonly kind: 'drop'; readonly reason: PexDrop }

export interface PeerExchangeConfig {
  readonly self: string
  readonly random: Random
  /**
   * Converts the machine's time to wall-clock time, which is used to expire announcements and
   * recommended edges.
   */
  readonly toWallClockMs?: ToWallClock
  /** Returns the announcement of this client, if it has one. */
  readonly ownAnnouncement: () => Pick<AnnouncedPeer, 'digest' | 'bytes'> | undefined
  /** Returns the edges that the application configured, plus the one in use. */
  readonly ownEdges: () => readonly string[]
  /** Normalizes a URL, or returns undefined if it is not a valid edge URL. */
  readonly parseEdgeUrl: (text: string) => string | undefined
}
