// The peers, rooms and links of a network, put together from the reports of its rooms. A network
// that is too large to show is sampled by taking the peers with the smallest ids. Ids are hashes,
// so that sample is fair, and it is the same in every response.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { addMetrics } from '../core/edge/metrics.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { EMPTY_QUEUES } from './condition.ts'
import {
  type Path,
  PEER_STATUSES,
  type PeerFacts,
  type PeerStatus,
  type RegionName,
  type ReportedMember,
  type ReportedRoom,
  type RoomDetail,
  shorterRoundTrip,
} from './room-detail.ts'

/** Maximum number of links in a topology. Further links are omitted, and `truncated` is set. */
export const TOPOLOGY_LINKS_MAX = 20_000

type TopologyPeer = {
  id: string
  region: RegionName
  rooms: number[]
  sinceMs: number
  native?: boolean
}
type TopologyLink = { a: number; b: number; path: Path; rttMs: number | null; oneSided?: true }

export interface Topology {
  readonly truncated: boolean
  readonly peers: (TopologyPeer & PeerFacts)[]
  readonly rooms: { id: number; name: string; members: number; region: RegionName }[]
  readonly links: (TopologyLink & LinkQuality)[]
}

/** Returns the status that comes first in `PEER_STATUSES`. */
function combineStatuses(
  one: PeerStatus = 'disconnected',
  other: PeerStatus = 'unknown',
): PeerStatus {
  return PEER_STATUSES.indexOf(one) < PEER_STATUSES.indexOf(other) ? one : other
}

/** Adds what one room knows about a peer to what the other rooms know. */
function addFacts(peer: PeerFacts, { status, traffic, queueDepth, userId }: PeerFacts = {}): void {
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

/** A link between two groups, which are the hidden rooms in which the peers of a topic meet. */
interface GroupLink {
  readonly from: string
  readonly to: string
  readonly path: Path
  readonly rttMs: number | null
  readonly oneSided: boolean
}

/**
 * Merges the two reports of each link between groups, which come from two different rooms. It
 * follows the rules by which a room merges the reports of its own links (merge-links.ts).
 */
class LinksBetweenGroups {
  readonly #links = new Map<string, GroupLink>()

  /** Adds those of a room's links whose ends pass the test. */
  add({ members, outsideLinks = [] }: RoomDetail, isWanted: (from: string, to: string) => boolean) {
    for (const { member, peer: to, path, rttMs } of outsideLinks) {
      const from = members[member]?.[0]
      if (from === undefined || from === to || !isWanted(from, to)) {
        continue
      }

      const key = [from, to].sort().join()
      const first = this.#links.get(key)
      if (first === undefined) {
        this.#links.set(key, { from, to, path, rttMs, oneSided: true })
      } else if (first.from === to) {
        // This is the other end's report, which confirms the link.
        this.#links.set(key, {
          ...first,
          path: path === 'direct' ? first.path : 'relay',
          rttMs: shorterRoundTrip(first.rttMs, rttMs),
          oneSided: false,
        })
      }
    }
  }

  [Symbol.iterator]() {
    return this.#links.values()
  }
}

/** Collects the links of a topology, with at most one link for each pair of peers. */
class TopologyLinks {
  /** True if links were left out because there were too many. */
  isTruncated = false
  readonly #links = new Map<number, Topology['links'][number]>()
  readonly #peersMax: number

  constructor(peersMax: number) {
    this.#peersMax = peersMax
  }

  /** Takes the indexes of the two peers. An index is undefined if the peer is not in the sample. */
  add(
    one: number | undefined,
    other: number | undefined,
    { oneSided, ...link }: Pick<GroupLink, 'path' | 'rttMs' | 'oneSided'> & LinkQuality,
  ): void {
    if (one === undefined || other === undefined || one === other) {
      return
    }

    const a = Math.min(one, other)
    const b = Math.max(one, other)
    const key = a * this.#peersMax + b

    const known = this.#links.get(key)
    if (known === undefined && this.#links.size === TOPOLOGY_LINKS_MAX) {
      this.isTruncated = true
      return
    }

    // If several rooms report a link, a report confirmed by both ends takes precedence over a
    // one-sided report.
    if (known === undefined || known.oneSided) {
      this.#links.set(key, oneSided ? { a, b, ...link, oneSided } : { a, b, ...link })
    }
  }

  sorted(): Topology['links'] {
    return [...this.#links.values()].sort((x, y) => x.a - y.a || x.b - y.b)
  }
}

const NO_TRAFFIC = { delivered: 0, failed: 0, received: 0, sentBytes: 0, receivedBytes: 0 }

/**
 * Returns the region and the status of each peer by its id, and the number of members that rooms
 * counted without listing their ids. The statuses also include the peers that count as disconnected
 * at `nowMs`.
 */
export function distinctPeers(rooms: Iterable<ReportedRoom>, nowMs = 0) {
  const regions = new Map<string, RegionName>()
  const statuses = new Map<string, PeerStatus>()
  let unlisted = 0

  for (const { detail } of rooms) {
    unlisted += detail.size - detail.members.length

    for (const [id, region, , , facts] of detail.members) {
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

  return { regions, statuses, unlisted }
}

/**
 * Returns at most `limit` peers, sorted by id. It reads the rooms twice, so that they never have to
 * be in memory all at once.
 */
export function buildTopology(readRooms: () => Iterable<ReportedRoom>, limit: number): Topology {
  const { regions, unlisted } = distinctPeers(readRooms())
  const ids = [...regions.keys()].sort().slice(0, limit)
  const indexById = new Map(ids.map((id, index) => [id, index]))
  const peers: Topology['peers'] = ids.map((id) => ({
    id,
    region: regions.get(id) ?? 'unknown',
    rooms: [],
    sinceMs: Number.POSITIVE_INFINITY,
  }))

  const rooms: Topology['rooms'] = []
  const links = new TopologyLinks(limit)
  const betweenGroups = new LinksBetweenGroups()

  for (const { name, detail } of readRooms()) {
    // For each member of the room, its index in `peers`.
    const peerIndexes = detail.members.map(([id]) => indexById.get(id))
    if (peerIndexes.every((index) => index === undefined)) {
      continue
    }

    const roomId = rooms.length
    rooms.push({ id: roomId, name, members: detail.size, region: commonRegion(detail.members) })

    for (const [memberIndex, member] of detail.members.entries()) {
      const peerIndex = peerIndexes[memberIndex]
      const peer = peerIndex === undefined ? undefined : peers[peerIndex]
      if (peer !== undefined) {
        addMembership(peer, roomId, member)
      }
    }

    for (const [from, to, path, rttMs, oneSided, quality] of detail.links) {
      links.add(peerIndexes[from], peerIndexes[to], { path, rttMs, ...quality, oneSided })
    }

    betweenGroups.add(detail, (from, to) => indexById.has(from) && indexById.has(to))
  }

  for (const { from, to, ...link } of betweenGroups) {
    links.add(indexById.get(from), indexById.get(to), link)
  }

  const truncated = unlisted > 0 || regions.size > limit || links.isTruncated
  return { truncated, peers, rooms, links: links.sorted() }
}

function addMembership(peer: Topology['peers'][number], roomId: number, member: ReportedMember) {
  const [, , sinceMs, native, facts] = member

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

export interface PeerDetail {
  seenAtMs: number | null
  region: RegionName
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
  for (const { name, reportedAtMs, detail } of rooms) {
    betweenGroups.add(detail, (from, to) => from === id || to === id)

    if (detail.lost?.some(([lost, untilMs]) => lost === id && nowMs < untilMs)) {
      facts.status ??= 'disconnected'
    }

    // The peer may be in this room with several endpoints.
    for (const [memberId, , , , memberFacts] of detail.members) {
      if (memberId === id) {
        addFacts(facts, memberFacts)
      }
    }

    const index = detail.members.findIndex(([memberId]) => memberId === id)
    const [, region, sinceMs, native] = detail.members[index] ?? []
    if (region === undefined || sinceMs === undefined) {
      continue
    }

    peer.seenAtMs = Math.max(peer.seenAtMs ?? 0, reportedAtMs)

    if (region !== 'unknown') {
      peer.region = region
    }

    peer.native ??= native ?? null
    peer.rooms.push({ name, sinceMs })

    for (const [a, b, path, rttMs, oneSided, quality] of detail.links) {
      if (a === index || b === index) {
        const other = detail.members[a === index ? b : a]?.[0] ?? ''
        peer.links.push({ peer: other, path, rttMs, oneSided, ...quality })
      }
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

/** Includes the rooms to which the peer has lost its connection, because it is still a member. */
export function roomsOfPeer(rooms: Iterable<ReportedRoom>, id: string): string[] {
  const hasPeer = ({ detail: { members, lost = [] } }: ReportedRoom) =>
    members.some(([memberId]) => memberId === id) || lost.some(([lostId]) => lostId === id)

  return [...rooms].filter(hasPeer).map(({ name }) => name)
}

/** Returns the most frequent known region of a room's members. */
function commonRegion(members: readonly ReportedMember[]): RegionName {
  const membersByRegion = Map.groupBy(members, ([, region]) => region)
  membersByRegion.delete('unknown')

  const [largest] = [...membersByRegion].sort(([, a], [, b]) => b.length - a.length)
  return largest?.[0] ?? 'unknown'
}
