// The peers, rooms and links of a network, put together from the reports of its rooms. A network
// that is too large to show is sampled by taking the peers with the smallest ids. Ids are hashes,
// so that sample is fair, and it is the same in every response.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { addMetrics, type Metrics } from '../core/edge/metrics.ts'
import type { Region } from '../core/edge/regions.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { EMPTY_QUEUES, type QueueDepth } from './condition.ts'

/** Maximum number of links in a topology. Further links are omitted, and `truncated` is set. */
export const TOPOLOGY_LINKS_MAX = 20_000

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
type ReportedMember = readonly [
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

/** Returns the shorter of two round-trip times, either of which may be unknown. */
export function shorterRoundTrip(oneMs: number | null, otherMs: number | null): number | null {
  if (oneMs === null || otherMs === null) {
    return oneMs ?? otherMs
  }

  return Math.min(oneMs, otherMs)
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

interface GroupLink {
  readonly from: string
  readonly to: string
  readonly path: Path
  readonly rttMs: number | null
  readonly oneSided: boolean
}

/** Matches the ends of the links between groups, by the rules that a room applies to its own. */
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
      const peer = peers[peerIndexes[memberIndex] ?? -1]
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

  for (const { from, to, ...link } of betweenGroups) {
    const other = from === id ? to : from
    if (peer.seenAtMs !== null && !peer.links.some((known) => known.peer === other)) {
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
