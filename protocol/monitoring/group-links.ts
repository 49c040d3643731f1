// Collects the links between peers that are in different *groups*, the hidden rooms in which the
// peers of a topic meet, for the network view.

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

/**
 * Merges the two reports of each link between groups, which come from two different rooms. It
 * follows the rules by which a room merges the reports of its own links (merge-links.ts).
 */
export class LinksBetweenGroups {
  readonly #links = new Map<string, GroupLink>()

  /** Adds those of a room's links whose ends pass the test. */
  add({ members, outsideLinks = [] }: RoomDetail, isWanted: (from: string, to: string) => boolean) {
    for (const { member: reporterIndex, peer: to, path, rttMs } of outsideLinks) {
      const from = members[reporterIndex]?.[0] // A member is a tuple that starts with its id.
      if (from === undefined || from === to || !isWanted(from, to)) {
        continue
      }

      const key = [from, to].sort().join()
      const firstReport = this.#links.get(key)
      if (firstReport === undefined) {
        this.#links.set(key, { from, to, path, rttMs, oneSided: true })
      } else if (firstReport.from === to) {
        // This is the other end's report, which confirms the link. If it is not direct for this
        // end, it counts as relayed.
        this.#links.set(key, {
          ...firstReport,
          path: path === 'direct' ? firstReport.path : 'relay',
          rttMs: shorterRoundTrip(firstReport.rttMs, rttMs),
          oneSided: false,
        })
      }
    }
  }

  [Symbol.iterator]() {
    return this.#links.values()
  }
}
