// Combines what the rooms of a network have reported about its peers. A peer can be in several
// rooms, and in one room with several *endpoints*, such as tabs, each of which is a member there.
// A room also lists the peers that have recently `lost` their connection to it.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { addMetrics } from '../core/edge/metrics.ts'
import { EMPTY_QUEUES } from './condition.ts'
import {
  PEER_STATUSES,
  type PeerFacts,
  type PeerStatus,
  type RegionName,
  type ReportedRoom,
  type RoomDetail,
  toMemberFields,
} from './room-detail.ts'

const NO_TRAFFIC = { delivered: 0, failed: 0, received: 0, sentBytes: 0, receivedBytes: 0 }

export interface DistinctPeers {
  /** The number of peers, including the unlisted ones. */
  readonly count: number
  /** The number of members that large rooms have counted without listing their ids. */
  readonly unlistedCount: number
  readonly regionById: ReadonlyMap<string, RegionName>
  /** This also includes the peers that count as disconnected. */
  readonly statusById: ReadonlyMap<string, PeerStatus>
}

export function distinctPeers(rooms: Iterable<ReportedRoom>, nowMs: number): DistinctPeers {
  const regionById = new Map<string, RegionName>()
  const statusById = new Map<string, PeerStatus>()
  let unlistedCount = 0

  for (const { detail } of rooms) {
    unlistedCount += detail.size - detail.members.length

    for (const { id, region, facts } of detail.members.map(toMemberFields)) {
      // A known region takes precedence over an unknown one.
      if (region !== 'unknown' || !regionById.has(id)) {
        regionById.set(id, region)
      }

      statusById.set(id, prevailingStatus(statusById.get(id), facts?.status))
    }

    for (const id of listDisconnected(detail, nowMs)) {
      statusById.set(id, prevailingStatus(statusById.get(id), 'disconnected'))
    }
  }

  return { count: regionById.size + unlistedCount, unlistedCount, regionById, statusById }
}

/** Returns the ids of the peers that lost their connection recently enough to be shown. */
export function listDisconnected({ lost = [] }: RoomDetail, nowMs: number): string[] {
  return lost.filter(([, shownUntilMs]) => nowMs < shownUntilMs).map(([id]) => id)
}

/** Includes the rooms to which the peer has lost its connection, because it is still a member. */
export function findPeerRooms(rooms: Iterable<ReportedRoom>, id: string): string[] {
  const hasPeer = ({ detail: { members, lost = [] } }: ReportedRoom) =>
    members.some(([memberId]) => memberId === id) || lost.some(([lostId]) => lostId === id)

  return [...rooms].filter(hasPeer).map(({ name }) => name)
}

/**
 * Combines two statuses of one peer. The order of precedence is unhealthy, degraded, healthy,
 * unknown, disconnected. So the worst report wins, and a peer counts as disconnected only if it is
 * in no room at all.
 */
function prevailingStatus(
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
  total: PeerFacts,
  { status, traffic, queueDepth, userId }: PeerFacts = {},
): void {
  if (userId !== undefined) {
    total.userId = userId
  }

  total.status = prevailingStatus(total.status, status)

  if (traffic !== undefined) {
    total.traffic = addMetrics(total.traffic ?? { ...NO_TRAFFIC }, traffic)
  }

  // Each endpoint reports its queues to only one room, so nothing counts twice.
  if (queueDepth !== undefined) {
    const sum = { ...(total.queueDepth ?? EMPTY_QUEUES) }
    for (const priority of PRIORITIES) {
      sum[priority] += queueDepth[priority]
    }

    total.queueDepth = sum
  }
}
