// The peers, rooms and links of a network, put together from the reports of its rooms. A network
// that is too large to show is sampled by taking the peers with the smallest ids. Ids are hashes,
// so that sample is fair, and it is the same in every response.

import { withoutPasswordTag } from '../core/base/names.ts'
import { NEVER } from '../core/base/units.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { LinksBetweenGroups } from './group-links.ts'
import { addFacts, distinctPeers } from './peers.ts'
import {
  type ListedLink,
  type MemberFields,
  type Path,
  type PeerFacts,
  type RegionName,
  type ReportedRoom,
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

  // A topic's peers are divided among hidden rooms called groups. The two ends of a link between
  // groups report it to different rooms, so it is complete only once all rooms have been read.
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
