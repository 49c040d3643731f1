// Turns the links of a room into metrics: their paths and round-trip times, and whether they
// connect all members.

import { addMetric, type Metrics } from '../core/edge/metrics.ts'
import { addRoundTrip } from './metrics.ts'
import { type RoomDetail, toMemberFields } from './room-detail.ts'

/** The number of breadth-first searches used to estimate a room's diameter. */
const DIAMETER_SEARCHES = 8

/** Returns the metrics of a room's links, including whether they connect all members. */
export function linkMetrics(room: RoomDetail): Metrics {
  const { metrics, neighbours } = countLinks(room)
  addConnectivity(metrics, neighbours)
  return metrics
}

/**
 * Like `linkMetrics`, for a *group*, which is one of the rooms that make up a topic's mesh. A gap
 * in that part of the mesh does not prove a partition, so its connectivity is left out.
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
