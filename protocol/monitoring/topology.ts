// The peers, rooms and links of a network, put together from the reports of its rooms. A network
// that is too large to show is sampled by taking the peers with the smallest ids. Ids are hashes,
// so that sample is fair, and it is the same in every response.

import type { LinkQuality } from '../core/link/link-meter.ts'
import { type GroupLink, LinksBetweenGroups } from './group-links.ts'
import { addFacts, distinctPeers } from './peers.ts'
import {
  type Path,
  type PeerFacts,
  type RegionName,
  type ReportedMember,
  type ReportedRoom,
  toMemberFields,
} from './room-detail.ts'

/** Maximum number of links in a topology. Further links are omitted, and `truncated` is set. */
export const TOPOLOGY_LINKS_MAX = 20_000

type TopologyPeer = {
  id: string
  region: RegionName
  /** Indexes into the topology's `rooms`. */
  rooms: number[]
  sinceMs: number
  native?: boolean
}
/** `a` and `b` are indexes into the topology's `peers`. */
type TopologyLink = { a: number; b: number; path: Path; rttMs: number | null; oneSided?: true }

export interface Topology {
  /** True if some peers or links are left out. */
  readonly truncated: boolean
  readonly peers: (TopologyPeer & PeerFacts)[]
  readonly rooms: { id: number; name: string; members: number; region: RegionName }[]
  readonly links: (TopologyLink & LinkQuality)[]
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
  const { sinceMs, native, facts } = toMemberFields(member)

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
function commonRegion(members: readonly ReportedMember[]): RegionName {
  const membersByRegion = Map.groupBy(members, ([, region]) => region)
  membersByRegion.delete('unknown')

  const [largest] = [...membersByRegion].sort(([, a], [, b]) => b.length - a.length)
  return largest?.[0] ?? 'unknown'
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

  sorted(): Topology['links'] {
    return [...this.#links.values()].sort((x, y) => x.a - y.a || x.b - y.b)
  }
}
