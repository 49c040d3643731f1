// The types with which a room describes its peers, their statuses and their links to the metrics
// service. room-monitor.ts builds this detail, and topology.ts combines that of all rooms.

import type { Metrics } from '../core/edge/metrics.ts'
import type { Region } from '../core/edge/regions.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import type { QueueDepth } from './condition.ts'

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

/**
 * `traffic` counts what the peer has reported since it joined. Each field is absent if it is
 * unknown.
 */
export interface PeerFacts {
  status?: PeerStatus
  traffic?: Metrics
  /** Absent unless the peer has a backlog. */
  queueDepth?: QueueDepth
  /** The user that the peer's token names. Only administrators may see it. */
  userId?: string
}

/**
 * `a` and `b` are indexes of members, the lower one first. `oneSided` means that only one end has
 * reported the link.
 */
export type Link = readonly [
  a: number,
  b: number,
  path: Path,
  rttMs: number | null,
  oneSided: boolean,
  quality?: LinkQuality,
]

/** One end of a link between two groups of a topic. `member` is the index of the reporter. */
export interface OutsideLink {
  readonly member: number
  readonly peer: string
  readonly path: Path
  readonly rttMs: number | null
}

/**
 * `native` is true if all of the peer's cryptography uses native implementations. It is null until
 * the peer has reported.
 */
export type ReportedMember = readonly [
  id: string,
  region: RegionName,
  sinceMs: number,
  native: boolean | null,
  facts?: PeerFacts,
]

/**
 * What a room reports besides its gauges. It uses tuples, because a large room has thousands of
 * links.
 */
export interface RoomDetail {
  /** The total number of members, including those that are not listed. */
  readonly size: number
  readonly members: readonly ReportedMember[]
  readonly links: readonly Link[]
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

export function toMemberFields([id, region, sinceMs, native, facts]: ReportedMember) {
  return { id, region, sinceMs, native, facts }
}

export type MemberFields = ReturnType<typeof toMemberFields>

export function toLinkFields([a, b, path, rttMs, oneSided, quality]: Link) {
  return { a, b, path, rttMs, oneSided, quality }
}

/** Returns the shorter of two round-trip times, either of which may be unknown. */
export function shorterRoundTrip(oneMs: number | null, otherMs: number | null): number | null {
  if (oneMs === null || otherMs === null) {
    return oneMs ?? otherMs
  }

  return Math.min(oneMs, otherMs)
}
