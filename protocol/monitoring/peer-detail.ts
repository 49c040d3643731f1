// Collects everything that the rooms of a network have reported about one peer. A peer can be in
// several rooms, and can be a member of one room several times, for example with two tabs.

import { withoutPasswordTag } from '../core/base/names.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { EMPTY_QUEUES, type QueueDepth } from './condition.ts'
import { LinksBetweenGroups } from './group-links.ts'
import { addFacts, listDisconnected } from './peers.ts'
import {
  type Path,
  type PeerFacts,
  type RegionName,
  type ReportedRoom,
  type RoomDetail,
  toLinkFields,
  toMemberFields,
} from './room-detail.ts'

interface PeerLink extends LinkQuality {
  /** The id of the other end. */
  readonly peer: string
  readonly path: Path
  readonly rttMs: number | null
  /** True if only one of the two ends has reported the link. */
  readonly oneSided: boolean
}

export interface PeerDetail extends PeerFacts {
  queueDepth: QueueDepth
  /** When a room last listed the peer, or null if none does. */
  seenAtMs: number | null
  region: RegionName
  /** True if all of the peer's cryptography is native. Null until the peer has reported it. */
  native: boolean | null
  readonly rooms: { name: string; sinceMs: number }[]
  readonly links: PeerLink[]
}

/** Reads the rooms only once, so that they never have to be in memory all at once. */
export function findPeer(rooms: Iterable<ReportedRoom>, id: string, nowMs: number): PeerDetail {
  const result: PeerDetail = {
    queueDepth: EMPTY_QUEUES,
    seenAtMs: null,
    region: 'unknown',
    native: null,
    rooms: [],
    links: [],
  }

  // A topic's peers are divided among hidden rooms called groups, and also link across them.
  const betweenGroups = new LinksBetweenGroups()

  for (const room of rooms) {
    addRoom(result, room, id)
    betweenGroups.add(room.detail, (from, to) => from === id || to === id)

    if (listDisconnected(room.detail, nowMs).includes(id)) {
      addFacts(result, { status: 'disconnected' })
    }
  }

  const isInAnyRoom = result.rooms.length > 0
  for (const { from, to, ...link } of betweenGroups) {
    const otherId = from === id ? to : from
    const isAlreadyListed = result.links.some(({ peer }) => peer === otherId)
    if (isInAnyRoom && !isAlreadyListed) {
      result.links.push({ peer: otherId, ...link })
    }
  }

  return result
}

/** Adds what a room knows about the peer, if the peer is a member there. */
function addRoom(result: PeerDetail, room: ReportedRoom, id: string): void {
  const memberships = room.detail.members.map(toMemberFields).filter((member) => member.id === id)
  const [first] = memberships
  if (first === undefined) {
    return
  }

  for (const { facts } of memberships) {
    addFacts(result, facts)
  }

  result.seenAtMs = Math.max(result.seenAtMs ?? 0, room.reportedAtMs)
  result.native ??= first.native ?? null
  result.rooms.push({ name: withoutPasswordTag(room.name), sinceMs: first.sinceMs })
  result.links.push(...listPeerLinks(id, room.detail))

  if (first.region !== 'unknown') {
    result.region = first.region
  }
}

function listPeerLinks(id: string, room: RoomDetail): PeerLink[] {
  const memberIds = room.members.map((member) => toMemberFields(member).id)
  const links: PeerLink[] = []

  // A link names its two ends, `a` and `b`, by their positions among the members.
  for (const { a, b, quality, ...link } of room.links.map(toLinkFields)) {
    const isOwnLink = memberIds[a] === id || memberIds[b] === id
    const otherId = memberIds[a] === id ? memberIds[b] : memberIds[a]
    if (isOwnLink && otherId !== undefined) {
      links.push({ peer: otherId, ...link, ...quality })
    }
  }

  return links
}
