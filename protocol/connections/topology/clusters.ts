// Divides a *group* (a room of about a hundred peers) into clusters with short round trips, and
// chooses each cluster's *hubs*, the members to which the others link first.
//
// No peer coordinates this. Every member publishes a *placement* in the group's roster (its member
// list). The placement holds its network coordinate (coordinates.ts) and, for a hub, its load. All
// members derive the same clusters and hubs from that roster.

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
 * Returns each member's cluster, by peer. Members that are too far from the others to form a
 * cluster of `clusterSizeMin` belong to none.
 *
 * `rankedPeers` lists the peers that are eligible as hubs, best first: the application's preferred
 * peers, and then the rest from oldest to youngest.
 */
export function findClusters(
  roster: readonly OverlayMember[],
  rankedPeers: readonly string[],
  settings: ConnectionSettings,
): ReadonlyMap<string, Cluster> {
  // Sorting makes all members break ties in the same way, whatever the order of their rosters.
  const placed = roster
    .filter((member): member is PlacedMember => member.placement !== undefined)
    .sort(byJoinTime)
    .slice(0, CLUSTERED_MAX)
  const distanceMs = (a: PlacedMember, b: PlacedMember) =>
    estimateMs(a.placement.coordinate, b.placement.coordinate)

  const clusterByPeer = new Map<string, Cluster>()
  for (const members of clusterByRoundTrip(placed, distanceMs, settings.clusterDiameterMs)) {
    if (members.length < settings.clusterSizeMin) {
      continue
    }

    const cluster = buildCluster(members, rankedPeers, settings)
    for (const { peer } of members) {
      clusterByPeer.set(peer, cluster)
    }
  }

  return clusterByPeer
}

function buildCluster(
  members: readonly PlacedMember[],
  rankedPeers: readonly string[],
  { hubsMin, hubsMax }: ConnectionSettings,
): Cluster {
  const rankedMembers = rankedPeers
    .map((peer) => members.find((member) => member.peer === peer))
    .filter((member) => member !== undefined)

  // Only the better half of the cluster may be hubs, so that a newcomer cannot appoint itself.
  const halfSize = Math.floor(members.length / 2)
  const candidatesMax = Math.max(hubsMin, Math.min(hubsMax, halfSize))
  const candidates = rankedMembers.slice(0, candidatesMax)

  // The first `hubsMin` candidates are always hubs. The others are hubs if their placement says so.
  const hubs = candidates.filter(({ placement }, rank) => rank < hubsMin || placement.isHub)
  const meanLoadPercent = hubs.reduce(
    (sum, { placement }) => sum + placement.loadPercent / hubs.length,
    0,
  )

  return { members, candidates, hubs, loadPercent: meanLoadPercent }
}

/** Sorts the oldest members first, and breaks ties by their keys. */
export function byJoinTime(a: OverlayMember, b: OverlayMember): number {
  return a.joinedAtMs - b.joinedAtMs || (a.peer < b.peer ? -1 : 1)
}

/**
 * Returns whether a member should be a hub from now on, which it then publishes in its placement.
 * While the hubs' load is high, the next candidate is promoted. While it is low, the last hub is
 * released.
 */
export function shouldBeHub(peer: string, cluster: Cluster, settings: ConnectionSettings): boolean {
  const { candidates, hubs, loadPercent } = cluster
  const isHub = hubs.some((hub) => hub.peer === peer)
  if (!isHub) {
    const next = candidates.find((candidate) => !hubs.includes(candidate))
    return next?.peer === peer && loadPercent > settings.hubPromotePercent
  }

  const isSpare = hubs.length > settings.hubsMin && hubs.at(-1)?.peer === peer
  const isReleased = isSpare && loadPercent < settings.hubReleasePercent
  return !isReleased
}
