// Both ends of a link report it to their room, and they may disagree. This file merges the two
// reports into one link, for the report that the room sends to the metrics service
// (room-monitor.ts).

import type { LinkQuality } from '../core/link/link-meter.ts'
import { type Link, shorterRoundTrip, toLinkFields } from './room-detail.ts'

/**
 * A room lists at most this many links, and the quality of fewer still, so that its report always
 * fits into one row.
 */
const LISTED_LINKS_MAX = 24_000
const LINK_QUALITIES_MAX = 2_000

/** The values of a link's `oneSided` field. A link is confirmed once both ends have reported it. */
const ONE_SIDED = true
const CONFIRMED = false

/** A link as one end reported it. It is a tuple, because a socket's attachment is small. */
export type MemberLink = readonly [
  address: number,
  isDirect: boolean,
  rttMs: number | null,
  quality?: LinkQuality,
]

interface ReportingMember {
  readonly address: number
  readonly links: readonly MemberLink[]
}

/**
 * Returns the links between these members, which it refers to by index. A link counts as relayed if
 * either end says so. The shorter of the two round-trip times is used, so that a single peer cannot
 * make a link look slow.
 */
export function mergeLinks(members: readonly ReportingMember[]): Link[] {
  const indexByAddress = new Map(members.map(({ address }, index) => [address, index]))
  const merged = new Map<number, Link>()

  for (const [from, { links }] of members.entries()) {
    // Duplicate links are removed, because a member that reported a link twice would otherwise
    // appear to be both of its ends.
    const linksByAddress = new Map(links.map((link) => [link[0], link]))

    for (const [otherAddress, isDirect, rttMs, ownQuality] of linksByAddress.values()) {
      const to = indexByAddress.get(otherAddress)
      if (to === undefined || to === from) {
        continue
      }

      const a = Math.min(from, to)
      const b = Math.max(from, to)
      const key = a * members.length + b // The same number for both ends of the link.

      const mayListQuality = merged.size < LINK_QUALITIES_MAX
      const ownPath = isDirect ? 'direct' : 'relay'

      const otherReport = merged.get(key)
      if (otherReport === undefined) {
        const quality = mayListQuality ? mergeQuality(ownQuality) : {}
        merged.set(key, [a, b, ownPath, rttMs, ONE_SIDED, quality])
        continue
      }

      const other = toLinkFields(otherReport)
      const path = isDirect ? other.path : 'relay'
      const quality = mayListQuality ? mergeQuality(ownQuality, other.quality) : {}
      merged.set(key, [a, b, path, shorterRoundTrip(rttMs, other.rttMs), CONFIRMED, quality])
    }
  }

  return [...merged.values()].slice(0, LISTED_LINKS_MAX)
}

/** Each end measures its own direction, and a link is only as good as its worse direction. */
function mergeQuality(one: LinkQuality = {}, other: LinkQuality = {}): LinkQuality {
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
