// Divides a *group* (a room of about a hundred peers) into clusters with short round trips, and
// chooses each cluster's *hubs*, the members to which the others link first.
//
// No peer coordinates this. Every member publishes a *placement* in the group's roster (its member
// list). The placement holds its network coordinate (coordinates.ts) and, for a hub, its load. All
// members derive the same clusters and hubs from that roster.
//
// The members that may be hubs are ranked, with the application's preferred peers first and the
// rest from oldest to youngest (group.ts). The best `hubsMin` of a cluster are always hubs. While
// the mean load of the hubs is high, the next in rank promotes itself by saying so in its
// placement. While it is low, the last hub steps down in the same way. Such a claim counts only if
// the member's rank is within half the cluster's size, so a newcomer cannot appoint itself. A hub
// that steps down keeps its links until the topology machine's periodic rounds replace them.

import { clusterByRoundTrip } from '../clustering.ts'
import type { Placement } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'
import { estimateMs } from './coordinates.ts'
import type { OverlayMember } from './types.ts'

/**
 * Only the oldest members up to this number are clustered, because the work grows with the cube of
 * their number. Honest groups are rarely larger.
 */
const CLUSTERED_MAX = 160

export type PlacedMember = OverlayMember & { readonly placement: Placement }

export interface Cluster {
  readonly members: readonly PlacedMember[]
  /** The members that may be hubs, in the order in which they are promoted. */
  readonly candidates: readonly PlacedMember[]
  readonly hubs: readonly PlacedMember[]
  /** The mean load of the hubs. */
  readonly loadPercent: number
}

/**
 * Returns the cluster of each member that has one. `ranked` lists the members that are eligible as
 * hubs, best first. Members that are too far from the others to form a cluster of `clusterSizeMin`
 * belong to none.
 */
export function findClusters(
  all: readonly OverlayMember[],
  ranked: readonly string[],
  { clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax }: ConnectionSettings,
): ReadonlyMap<string, Cluster> {
  // Sorting makes all members break ties in the same way, whatever the order of their rosters.
  const placed = all
    .filter((member): member is PlacedMember => member.placement !== undefined)
    .sort(byJoinTime)
    .slice(0, CLUSTERED_MAX)
  const distanceMs = (a: PlacedMember, b: PlacedMember) =>
    estimateMs(a.placement.coordinate, b.placement.coordinate)

  const clusters = new Map<string, Cluster>()
  for (const members of clusterByRoundTrip(placed, distanceMs, clusterDiameterMs)) {
    if (members.length < clusterSizeMin) {
      continue
    }

    // Only the better half of the cluster may be hubs, within the configured range.
    const candidatesMax = Math.max(hubsMin, Math.min(hubsMax, members.length / 2))
    const candidates = ranked
      .flatMap((peer) => members.find((member) => member.peer === peer) ?? [])
      .slice(0, candidatesMax)
    const hubs = candidates.filter(({ placement }, rank) => rank < hubsMin || placement.isHub)
    const loadPercent = hubs.reduce(
      (sum, { placement }) => sum + placement.loadPercent / hubs.length,
      0,
    )
    const cluster = { members, candidates, hubs, loadPercent }

    for (const { peer } of members) {
      clusters.set(peer, cluster)
    }
  }

  return clusters
}

/** Sorts the oldest members first, and breaks ties by their keys. */
export function byJoinTime(a: OverlayMember, b: OverlayMember): number {
  return a.joinedAtMs - b.joinedAtMs || (a.peer < b.peer ? -1 : 1)
}

/**
 * Returns whether a member should be a hub from now on. Only one member of a cluster is promoted or
 * released at a time.
 */
export function shouldBeHub(peer: string, cluster: Cluster, settings: ConnectionSettings): boolean {
  const { candidates, hubs, loadPercent } = cluster
  const isHub = hubs.some((hub) => hub.peer === peer)
  if (!isHub) {
    const next = candidates.find((candidate) => !hubs.includes(candidate))
    return next?.peer === peer && loadPercent > settings.hubPromotePercent
  }

  const isSpare = hubs.length > settings.hubsMin && hubs.at(-1)?.peer === peer
  const shouldStepDown = isSpare && loadPercent < settings.hubReleasePercent
  return !shouldStepDown
}
