// The peers of a topic meet in hidden rooms, called *groups*, and can also have links to peers in
// other groups. Each room knows only its own end of such a link. This file joins the two ends for
// the network view.

import { type Path, type RoomDetail, shorterRoundTrip } from './room-detail.ts'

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
      this.#links.set(pair, mergeReports(first, report))
    }
  }
}

/**
 * Merges the reports of a link's two ends. The link counts as direct only if both say so.
 * merge-links.ts applies the same rules to the links within a room.
 */
function mergeReports(first: GroupLink, second: GroupLink): GroupLink {
  const isDirect = first.path === 'direct' && second.path === 'direct'

  return {
    ...first,
    path: isDirect ? 'direct' : 'relay',
    rttMs: shorterRoundTrip(first.rttMs, second.rttMs),
    oneSided: false,
  }
}
