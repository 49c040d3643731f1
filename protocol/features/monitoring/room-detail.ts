// The types with which a room describes its peers, their statuses and their links to the metrics
// service. room-monitor.ts builds this detail, and topology.ts combines that of all rooms.

import type { Metrics } from '../../core/edge/metrics.ts'
import type { Region } from '../../core/edge/regions.ts'
import type { LinkQuality } from '../../core/link/link-meter.ts'
import type { QueueDepth } from './condition.ts'

/**
 * The members of a room and the links between them. Both are tuples rather than objects, because a
 * large room has thousands of links.
 */
export interface RoomDetail {
  /** The total number of members. In a very large room, `members` lists only some of them. */
  readonly size: number
  readonly members: readonly ReportedMember[]
  readonly links: readonly ListedLink[]
  readonly outsideLinks?: readonly OutsideLink[]
  /**
   * Peers that recently lost their connection to the room, each with the time until which it counts
   * as disconnected.
   */
  readonly lost?: readonly (readonly [id: string, untilMs: number])[]
}

export interface ReportedRoom {
  readonly name: string
  readonly reportedAtMs: number
  readonly detail: RoomDetail
}

export type RegionName = Region | 'unknown'
export type Path = 'direct' | 'relay'

/**
 * A peer with several endpoints or rooms has the first of these statuses that applies to any of
 * them.
 */
export const PEER_STATUSES = [
  'unhealthy',
  'degraded',
  'healthy',
  'unknown',
  'disconnected',
] as const
export type PeerStatus = (typeof PEER_STATUSES)[number]

/** What a room knows about one of its peers. Each field is absent if it is unknown. */
export interface PeerFacts {
  status?: PeerStatus
  /** The total of what the peer has reported since it joined. */
  traffic?: Metrics
  /** Absent unless the peer has a backlog. */
  queueDepth?: QueueDepth
  /** The user that the peer's token names. Only administrators may see it. */
  userId?: string
}

/**
 * `a` and `b` are indexes into `RoomDetail.members`, the lower one first. `oneSided` means that
 * only one end has reported the link.
 */
export type ListedLink = readonly [
  a: number,
  b: number,
  path: Path,
  rttMs: number | null,
  oneSided: boolean,
  quality?: LinkQuality,
]

/** A link from a member to a peer outside the room. Only groups report such links. */
export interface OutsideLink {
  /** The index of the member in `RoomDetail.members`. */
  readonly member: number
  readonly peer: string
  readonly path: Path
  readonly rttMs: number | null
}

export interface MemberFields {
  readonly id: string
  readonly region: RegionName
  /** When the member joined. */
  readonly sinceMs: number
  /** True if all of its cryptography uses native implementations. Null until it has reported. */
  readonly native: boolean | null
  readonly facts: PeerFacts | undefined
}

/** `MemberFields` in the compact form in which they are sent and stored. */
export type ReportedMember = readonly [
  id: string,
  region: RegionName,
  sinceMs: number,
  native: boolean | null,
  facts?: PeerFacts,
]

export function toMemberFields([id, region, sinceMs, native, facts]: ReportedMember): MemberFields {
  return { id, region, sinceMs, native, facts }
}

export function toLinkFields([a, b, path, rttMs, oneSided, quality]: ListedLink) {
  return { a, b, path, rttMs, oneSided, quality }
}

/** Returns the shorter of two round-trip times, either of which may be unknown. */
export function shorterRoundTrip(oneMs: number | null, otherMs: number | null): number | null {
  if (oneMs === null || otherMs === null) {
    return oneMs ?? otherMs
  }

  return Math.min(oneMs, otherMs)
}
