// Both ends of a link report it to their room, and they may disagree. This file merges the two
// reports into one link, and turns the links of a room into metrics.

import { addMetric, type Metrics } from '../../core/edge/metrics.ts'
import type { LinkQuality } from '../../core/link/link-meter.ts'
import type { ReportedLink } from './client-report.ts'
import { addRoundTrip } from './metrics.ts'
import {
  type ListedLink,
  type Path,
  type RoomDetail,
  shorterRoundTrip,
  toMemberFields,
} from './room-detail.ts'

/**
 * A room lists at most this many links, and the quality of fewer still, so that its summary always
 * fits into one row of the metrics service's database, which holds 2 MB.
 */
const LISTED_LINKS_MAX = 24_000
const LINK_QUALITIES_MAX = 2_000

/** A link as one end reported it. It is a tuple, because a socket's attachment is small. */
export type MemberLink = readonly [
  address: number,
  isDirect: boolean,
  rttMs: number | null,
  quality?: LinkQuality,
]

export function packMemberLink(link: ReportedLink): MemberLink {
  const { address, direct, roundTripMs = null, ...quality } = link
  return [address, direct, roundTripMs, quality]
}

interface ReportingMember {
  readonly address: number
  readonly links: readonly MemberLink[]
}

interface LinkReport {
  /** The indexes of the two members, the lower one first. */
  readonly a: number
  readonly b: number
  readonly path: Path
  readonly rttMs: number | null
  /** True until both ends have reported the link. */
  readonly isOneSided: boolean
  readonly quality: LinkQuality
}

/** Returns the links between these members, which it refers to by index. */
export function mergeLinks(members: readonly ReportingMember[]): ListedLink[] {
  const indexByAddress = new Map(members.map(({ address }, index) => [address, index]))
  const merged = new Map<string, LinkReport>()

  for (const [memberIndex, { links }] of members.entries()) {
    for (const report of toLinkReports(memberIndex, links, indexByAddress)) {
      const key = `${report.a} ${report.b}`
      const first = merged.get(key)
      merged.set(key, first === undefined ? report : mergeReports(first, report))
    }
  }

  const listed = [...merged.values()].slice(0, LISTED_LINKS_MAX)
  return listed.map(({ a, b, path, rttMs, isOneSided, quality }, position) => {
    const listedQuality = position < LINK_QUALITIES_MAX ? quality : {}
    return [a, b, path, rttMs, isOneSided, listedQuality]
  })
}

/**
 * Returns at most one report for each other member. A member that reported a link twice would
 * otherwise appear to be both of its ends.
 */
function toLinkReports(
  ownIndex: number,
  links: readonly MemberLink[],
  indexByAddress: ReadonlyMap<number, number>,
): Iterable<LinkReport> {
  const reports = new Map<number, LinkReport>()

  for (const [address, isDirect, rttMs, quality] of links) {
    const otherIndex = indexByAddress.get(address)
    if (otherIndex === undefined || otherIndex === ownIndex) {
      continue
    }

    reports.set(otherIndex, {
      a: Math.min(ownIndex, otherIndex),
      b: Math.max(ownIndex, otherIndex),
      path: isDirect ? 'direct' : 'relay',
      rttMs,
      isOneSided: true,
      quality: quality ?? {},
    })
  }

  return reports.values()
}

/**
 * A link counts as direct only if both ends say so. The shorter of the two round-trip times is
 * used, so that a single peer cannot make a link look slow.
 */
function mergeReports(first: LinkReport, second: LinkReport): LinkReport {
  const isDirect = first.path === 'direct' && second.path === 'direct'

  return {
    ...first,
    path: isDirect ? 'direct' : 'relay',
    rttMs: shorterRoundTrip(first.rttMs, second.rttMs),
    isOneSided: false,
    quality: mergeQuality(first.quality, second.quality),
  }
}

/** Each end measures its own direction, and a link is only as good as its worse direction. */
function mergeQuality(one: LinkQuality, other: LinkQuality): LinkQuality {
  const pickWorse = {
    jitterMs: Math.max,
    loss: Math.max,
    bandwidthKbps: Math.min,
    reliability: Math.min,
  }

  const merged: Partial<Record<keyof LinkQuality, number>> = {}
  for (const name of Object.keys(pickWorse) as (keyof LinkQuality)[]) {
    const known = [one[name], other[name]].filter((value) => value !== undefined)
    if (known.length > 0) {
      merged[name] = pickWorse[name](...known)
    }
  }

  return merged
}

// ---- links between groups -----------------------------------------------------------------------

// The peers of a topic can have links to peers in other groups. Each room knows only its own end of
// such a link, so the network view has to join the two.

/** A link between two groups. `from` and `to` are the ids of its peers. */
export interface GroupLink {
  readonly from: string
  readonly to: string
  readonly path: Path
  readonly rttMs: number | null
  /** True if only one of the two peers has reported the link. */
  readonly oneSided: boolean
}

/** Collects the rooms' reports, and yields one link for each pair of peers. */
export class LinksBetweenGroups {
  readonly #links = new Map<string, GroupLink>()

  /** Adds the links from a room's members to peers outside it, if `isWanted` accepts them. */
  add({ members, outsideLinks = [] }: RoomDetail, isWanted: (from: string, to: string) => boolean) {
    for (const { member: memberIndex, peer, path, rttMs } of outsideLinks) {
      const reporter = members[memberIndex]?.[0] // A member is a tuple that starts with its id.
      if (reporter !== undefined && reporter !== peer && isWanted(reporter, peer)) {
        this.#addReport({ from: reporter, to: peer, path, rttMs, oneSided: true })
      }
    }
  }

  [Symbol.iterator]() {
    return this.#links.values()
  }

  #addReport(report: GroupLink): void {
    const pair = [report.from, report.to].sort().join()
    const first = this.#links.get(pair)
    if (first === undefined) {
      this.#links.set(pair, report)
      return
    }

    const isFromOtherEnd = report.to === first.from
    if (isFromOtherEnd) {
      this.#links.set(pair, mergeGroupReports(first, report))
    }
  }
}

/** Applies the rules of `mergeReports` to a link between groups. */
function mergeGroupReports(first: GroupLink, second: GroupLink): GroupLink {
  const isDirect = first.path === 'direct' && second.path === 'direct'

  return {
    ...first,
    path: isDirect ? 'direct' : 'relay',
    rttMs: shorterRoundTrip(first.rttMs, second.rttMs),
    oneSided: false,
  }
}

// ---- metrics ------------------------------------------------------------------------------------

/** The number of breadth-first searches used to estimate a room's diameter. */
const DIAMETER_SEARCHES = 8

/** Returns the metrics of a room's links, including whether they connect all members. */
export function linkMetrics(room: RoomDetail): Metrics {
  const { metrics, neighbours } = countLinks(room)
  addConnectivity(metrics, neighbours)
  return metrics
}

/**
 * Like `linkMetrics`, for a group. A gap in one part of a topic's mesh does not prove a partition,
 * so its connectivity is left out.
 */
export function groupLinkMetrics(group: RoomDetail): Metrics {
  return countLinks(group).metrics
}

/**
 * Counts the links, and lists each member's neighbours. A link that only one end has reported is
 * counted as `oneSided`, and otherwise ignored.
 */
function countLinks({ members, links }: RoomDetail) {
  const metrics: Metrics = {}
  const neighbours = members.map((): number[] => [])
  const regions = members.map((member) => toMemberFields(member).region)

  // `a` and `b` are the indexes of a link's two ends in `members`.
  for (const [a, b, path, rttMs, oneSided] of links) {
    if (oneSided) {
      addMetric(metrics, 'oneSided')
      continue
    }

    addMetric(metrics, `links ${path}`)
    neighbours[a]?.push(b)
    neighbours[b]?.push(a)

    if (rttMs !== null) {
      const regionPair = [regions[a], regions[b]].sort().join('/')
      addRoundTrip(metrics, 'linkRtt', regionPair, rttMs)
    }
  }

  return { metrics, neighbours }
}

/** Records whether the room is partitioned, and if it is not, its diameter. */
function addConnectivity(metrics: Metrics, neighbours: readonly (readonly number[])[]): void {
  // A member without links may not have reported yet, so it does not prove a partition.
  const isEveryoneLinked = neighbours.length >= 2 && neighbours.every((list) => list.length > 0)
  if (!isEveryoneLinked) {
    return
  }

  const diameter = estimateDiameter(neighbours)
  if (diameter === undefined) {
    addMetric(metrics, 'rooms split')
  } else {
    addMetric(metrics, 'rooms whole')
    addMetric(metrics, `diameter ${diameter}`)
  }
}

/**
 * Returns a lower bound for the diameter, or undefined if the graph is partitioned. It runs several
 * breadth-first searches, each starting at the farthest node that the previous one reached.
 */
export function estimateDiameter(neighbours: readonly (readonly number[])[]): number | undefined {
  let diameter = 0
  let start = 0

  for (let search = 0; search < Math.min(DIAMETER_SEARCHES, neighbours.length); search++) {
    const distances = new Map([[start, 0]])

    // Iterating a Map also visits the entries that are added meanwhile.
    for (const [node, distance] of distances) {
      for (const next of neighbours[node] ?? []) {
        if (!distances.has(next)) {
          distances.set(next, distance + 1)
        }
      }

      start = node
      diameter = Math.max(diameter, distance)
    }

    if (distances.size < neighbours.length) {
      return undefined
    }
  }

  return diameter
}
