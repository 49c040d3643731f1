// The peers, rooms and links of a network, put together from the summaries of its rooms. A peer can
// be in several rooms, and in one room with several endpoints, each of which is a member there.
//
// A network that is too large to show is sampled by taking the peers with the smallest ids. Ids are
// hashes, so that sample is fair, and it is the same in every response.

import { PRIORITIES } from '../../core/base/containers/priority-queue.ts'
import { withoutPasswordTag } from '../../core/base/names.ts'
import { NEVER } from '../../core/base/units.ts'
import { addMetrics } from '../../core/edge/metrics.ts'
import type { LinkQuality } from '../../core/link/link-meter.ts'
import { EMPTY_QUEUES, type QueueDepth } from './condition.ts'
import { LinksBetweenGroups } from './links.ts'
import {
  type ListedLink,
  type MemberFields,
  type Path,
  PEER_STATUSES,
  type PeerFacts,
  type PeerStatus,
  type RegionName,
  type ReportedRoom,
  type RoomDetail,
  toLinkFields,
  toMemberFields,
} from './room-detail.ts'

/** Maximum number of links in a topology. Further links are omitted, and `truncated` is set. */
export const TOPOLOGY_LINKS_MAX = 20_000

interface TopologyPeer extends PeerFacts {
  id: string
  region: RegionName
  /** Indexes into the topology's `rooms`. */
  rooms: number[]
  sinceMs: number
  /** True if all of the peer's cryptography is native. Absent until the peer has reported it. */
  native?: boolean
}

interface TopologyRoom {
  id: number
  name: string
  members: number
  region: RegionName
}

interface TopologyLink extends LinkQuality {
  /** The indexes of the two ends in the topology's `peers`, the lower one first. */
  a: number
  b: number
  path: Path
  rttMs: number | null
  /** Present if only one end has reported the link. */
  oneSided?: true
}

type LinkReport = LinkQuality & { path: Path; rttMs: number | null; oneSided: boolean }

export interface Topology {
  /** True if some peers or links are left out. */
  readonly truncated: boolean
  readonly peers: TopologyPeer[]
  readonly rooms: TopologyRoom[]
  readonly links: TopologyLink[]
}

/**
 * Returns at most `peersMax` peers, sorted by id. It reads the rooms twice, so that they never have
 * to be in memory all at once.
 */
export function buildTopology(readRooms: () => Iterable<ReportedRoom>, peersMax: number): Topology {
  // `distinctPeers` needs the time only for the peers' statuses, which we do not use here.
  const anyTimeMs = NEVER
  const { regionById, unlistedCount } = distinctPeers(readRooms(), anyTimeMs)
  const sampledIds = [...regionById.keys()].sort().slice(0, peersMax)

  const peers = new Map<string, TopologyPeer>()
  for (const id of sampledIds) {
    const region = regionById.get(id) ?? 'unknown'
    peers.set(id, { id, region, rooms: [], sinceMs: Number.POSITIVE_INFINITY })
  }

  const rooms: TopologyRoom[] = []
  const links = new TopologyLinks(sampledIds)

  // The two ends of a link between groups report it to different rooms, so it is complete only once
  // all rooms have been read.
  const betweenGroups = new LinksBetweenGroups()

  for (const { name, detail } of readRooms()) {
    const members = detail.members.map(toMemberFields)
    if (!members.some(({ id }) => peers.has(id))) {
      continue
    }

    const roomId = rooms.length
    rooms.push({
      id: roomId,
      name: withoutPasswordTag(name),
      members: detail.size,
      region: commonRegion(members),
    })

    for (const member of members) {
      const peer = peers.get(member.id)
      if (peer !== undefined) {
        addMembership(peer, roomId, member)
      }
    }

    links.addRoom(members, detail.links)
    betweenGroups.add(detail, (fromId, toId) => peers.has(fromId) && peers.has(toId))
  }

  for (const { from, to, ...report } of betweenGroups) {
    links.add(from, to, report)
  }

  const truncated = unlistedCount > 0 || regionById.size > peersMax || links.isTruncated
  return { truncated, peers: [...peers.values()], rooms, links: links.sorted() }
}

function addMembership(peer: TopologyPeer, roomId: number, member: MemberFields): void {
  const { sinceMs, native, facts } = member

  // A peer can be in a room with several endpoints.
  if (peer.rooms.at(-1) !== roomId) {
    peer.rooms.push(roomId)
  }

  peer.sinceMs = Math.min(peer.sinceMs, sinceMs)

  if (native !== null) {
    peer.native ??= native
  }

  addFacts(peer, facts)
}

/** Returns the most frequent known region of a room's members. */
function commonRegion(members: readonly MemberFields[]): RegionName {
  const membersByRegion = Map.groupBy(members, ({ region }) => region)
  membersByRegion.delete('unknown')

  const [largest] = [...membersByRegion].sort(([, a], [, b]) => b.length - a.length)
  return largest?.[0] ?? 'unknown'
}

/** Collects the links of a topology, with at most one link for each pair of peers. */
class TopologyLinks {
  /** True if links were left out because there were too many. */
  isTruncated = false
  readonly #links = new Map<string, TopologyLink>()
  readonly #indexById: ReadonlyMap<string, number>

  constructor(sampledIds: readonly string[]) {
    this.#indexById = new Map(sampledIds.map((id, index) => [id, index]))
  }

  /** Adds the links of a room, which name their ends by their positions in `members`. */
  addRoom(members: readonly MemberFields[], links: readonly ListedLink[]): void {
    for (const { a, b, quality, ...report } of links.map(toLinkFields)) {
      const from = members[a]
      const to = members[b]
      if (from !== undefined && to !== undefined) {
        this.add(from.id, to.id, { ...report, ...quality })
      }
    }
  }

  /** Ignores the link unless it connects two different peers of the sample. */
  add(fromId: string, toId: string, { oneSided, ...link }: LinkReport): void {
    const fromIndex = this.#indexById.get(fromId)
    const toIndex = this.#indexById.get(toId)
    if (fromIndex === undefined || toIndex === undefined || fromIndex === toIndex) {
      return
    }

    const a = Math.min(fromIndex, toIndex)
    const b = Math.max(fromIndex, toIndex)
    const key = `${a} ${b}`

    const existing = this.#links.get(key)
    if (existing === undefined && this.#links.size === TOPOLOGY_LINKS_MAX) {
      this.isTruncated = true
      return
    }

    // If several rooms report a link, a report confirmed by both ends takes precedence over a
    // one-sided report.
    if (existing === undefined || existing.oneSided) {
      this.#links.set(key, oneSided ? { a, b, ...link, oneSided } : { a, b, ...link })
    }
  }

  sorted(): TopologyLink[] {
    return [...this.#links.values()].sort((x, y) => x.a - y.a || x.b - y.b)
  }
}

// ---- one peer -----------------------------------------------------------------------------------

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

// ---- combining what rooms know about a peer -----------------------------------------------------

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
function listDisconnected({ lost = [] }: RoomDetail, nowMs: number): string[] {
  return lost.filter(([, shownUntilMs]) => nowMs < shownUntilMs).map(([id]) => id)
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
function addFacts(total: PeerFacts, { status, traffic, queueDepth, userId }: PeerFacts = {}): void {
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
