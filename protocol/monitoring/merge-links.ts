// Both ends of a link report it to their room, and they may disagree. This file merges the two
// reports into one link, for the summary that the room sends to the metrics service
// (room-monitor.ts).

import type { LinkQuality } from '../core/link/link-meter.ts'
import type { ReportedLink } from './client-report.ts'
import { type ListedLink, type Path, shorterRoundTrip } from './room-detail.ts'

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
