// Combines what the rooms of a network have reported about its peers. A peer can be in several
// rooms, and in one room with several *endpoints*, such as tabs, each of which is a member there.
//
// A room also reports the peers that have recently `lost` their connection to it. The peers of a
// topic meet in hidden rooms called *groups*, and a link can connect peers in different groups.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { addMetrics } from '../core/edge/metrics.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { EMPTY_QUEUES } from './condition.ts'
import { LinksBetweenGroups } from './group-links.ts'
import {
  type Path,
  PEER_STATUSES,
  type PeerFacts,
  type PeerStatus,
  type RegionName,
  type ReportedMember,
  type ReportedRoom,
  toMemberFields,
} from './room-detail.ts'

const NO_TRAFFIC = { delivered: 0, failed: 0, received: 0, sentBytes: 0, receivedBytes: 0 }

/**
 * Returns the number of peers, and the region and the status of each by its id. `count` includes
 * the `unlisted` members, which large rooms have counted without listing their ids. The statuses
 * also include the peers that count as disconnected at `nowMs`.
 */
export function distinctPeers(rooms: Iterable<ReportedRoom>, nowMs = 0) {
  const regions = new Map<string, RegionName>()
  const statuses = new Map<string, PeerStatus>()
  let unlisted = 0

  for (const { detail } of rooms) {
    unlisted += detail.size - detail.members.length

    for (const member of detail.members) {
      const { id, region, facts } = toMemberFields(member)

      // A known region takes precedence over an unknown one.
      if (region !== 'unknown' || !regions.has(id)) {
        regions.set(id, region)
      }

      statuses.set(id, combineStatuses(statuses.get(id), facts?.status))
    }

    for (const [id, untilMs] of detail.lost ?? []) {
      if (nowMs < untilMs && !statuses.has(id)) {
        statuses.set(id, 'disconnected')
      }
    }
  }

  return { count: regions.size + unlisted, regions, statuses, unlisted }
}

export interface PeerDetail {
  seenAtMs: number | null
  region: RegionName
  /** True if all of the peer's cryptography is native. Null until the peer has reported it. */
  native: boolean | null
  rooms: { name: string; sinceMs: number }[]
  links: ({ peer: string; path: Path; rttMs: number | null; oneSided: boolean } & LinkQuality)[]
}

/**
 * Returns the status, traffic, rooms and links of one peer. `seenAtMs` is null if no room lists it.
 */
export function findPeer(rooms: Iterable<ReportedRoom>, id: string, nowMs = 0) {
  const facts: PeerFacts = {}
  const peer: PeerDetail = { seenAtMs: null, region: 'unknown', native: null, rooms: [], links: [] }

  const betweenGroups = new LinksBetweenGroups()
  for (const room of rooms) {
    const { detail } = room
    betweenGroups.add(detail, (from, to) => from === id || to === id)

    if (detail.lost?.some(([lostId, untilMs]) => lostId === id && nowMs < untilMs)) {
      facts.status ??= 'disconnected'
    }

    const endpoints = detail.members.filter(([memberId]) => memberId === id)
    for (const endpoint of endpoints) {
      addFacts(facts, toMemberFields(endpoint).facts)
    }

    const [firstEndpoint] = endpoints
    if (firstEndpoint !== undefined) {
      addRoom(peer, room, firstEndpoint)
    }
  }

  const isInAnyRoom = peer.seenAtMs !== null
  for (const { from, to, ...link } of betweenGroups) {
    const other = from === id ? to : from
    const isAlreadyListed = peer.links.some((known) => known.peer === other)
    if (isInAnyRoom && !isAlreadyListed) {
      peer.links.push({ peer: other, ...link })
    }
  }

  return { queueDepth: EMPTY_QUEUES, ...facts, ...peer }
}

/** Adds a room that the peer is in as `member`, and that member's links. */
function addRoom(peer: PeerDetail, room: ReportedRoom, member: ReportedMember): void {
  const { region, sinceMs, native } = toMemberFields(member)
  peer.seenAtMs = Math.max(peer.seenAtMs ?? 0, room.reportedAtMs)
  peer.native ??= native ?? null
  peer.rooms.push({ name: room.name, sinceMs })

  if (region !== 'unknown') {
    peer.region = region
  }

  // A link names its two ends, `a` and `b`, by their positions in `members`.
  const { members, links } = room.detail
  const ownIndex = members.indexOf(member)
  for (const [a, b, path, rttMs, oneSided, quality] of links) {
    if (a === ownIndex || b === ownIndex) {
      const otherIndex = a === ownIndex ? b : a
      const [otherId = ''] = members[otherIndex] ?? []
      peer.links.push({ peer: otherId, path, rttMs, oneSided, ...quality })
    }
  }
}

/** Includes the rooms to which the peer has lost its connection, because it is still a member. */
export function findPeerRooms(rooms: Iterable<ReportedRoom>, id: string): string[] {
  const hasPeer = ({ detail: { members, lost = [] } }: ReportedRoom) =>
    members.some(([memberId]) => memberId === id) || lost.some(([lostId]) => lostId === id)

  return [...rooms].filter(hasPeer).map(({ name }) => name)
}

/** Returns the status that comes first in `PEER_STATUSES`. */
function combineStatuses(
  soFar: PeerStatus | undefined,
  reported: PeerStatus = 'unknown',
): PeerStatus {
  if (soFar === undefined) {
    return reported
  }

  return PEER_STATUSES.indexOf(soFar) < PEER_STATUSES.indexOf(reported) ? soFar : reported
}

/** Adds what one room knows about a peer to what the other rooms know. */
export function addFacts(
  peer: PeerFacts,
  { status, traffic, queueDepth, userId }: PeerFacts = {},
): void {
  if (userId !== undefined) {
    peer.userId = userId
  }

  peer.status = combineStatuses(peer.status, status)

  if (traffic !== undefined) {
    peer.traffic = addMetrics(peer.traffic ?? { ...NO_TRAFFIC }, traffic)
  }

  // Each endpoint reports its backlog to only one room, so nothing counts twice.
  if (queueDepth !== undefined) {
    const sum = { ...(peer.queueDepth ?? EMPTY_QUEUES) }
    for (const priority of PRIORITIES) {
      sum[priority] += queueDepth[priority]
    }

    peer.queueDepth = sum
  }
}
