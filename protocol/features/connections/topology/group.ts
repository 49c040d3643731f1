// Derives the roles and the clusters of a group from its roster. Every member computes the same
// ones, so no peer has to coordinate this.
//
// Supernodes and hubs are the best-ranked of the reachable forwarders. Hubs are normally chosen
// from the whole group. With the setting `clusters`, the group is instead divided into clusters by
// its members' placements, and each cluster has its own hubs.

import { MINUTE_MS } from '../../../core/base/units.ts'
import { clusterByRoundTrip } from '../clustering.ts'
import { type Placement, parseEndpointKey } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'
import { estimateMs } from './coordinates.ts'
import type { OverlayMember, Role, Shape } from './types.ts'

/** The best-ranked 10% of a group become supernodes, and the next 20% become hubs. */
const SUPER_FRACTION = 0.1
const HUB_FRACTION = 0.2
/**
 * A large overlay becomes a star, in which peers link to supernodes, if this fraction of a group is
 * reachable and has been a member for `STABLE_AGE_MS`.
 */
const STABLE_FRACTION = 0.05
const STABLE_AGE_MS = 10 * MINUTE_MS
/** Fewer peers than this form no latency cluster, as in DAA's design. */
const CLUSTER_SIZE_MIN = 5

/**
 * Caches the `Group` of each roster array. In large simulations, many topology machines are given
 * the same array, so this saves most of the sorting.
 */
const groupCache = new WeakMap<readonly OverlayMember[], Group>()

/** Remembers the result of an expensive computation until its key changes. */
class LastResult<Value> {
  #last: { readonly key: unknown; readonly value: Value } | undefined

  get(key: unknown, compute: () => Value): Value {
    if (this.#last === undefined || this.#last.key !== key) {
      this.#last = { key, value: compute() }
    }

    return this.#last.value
  }
}

/** Derives the roles, number of networks and stability of a group from its roster. */
export class Group {
  readonly members: readonly OverlayMember[]
  /** The number of different networks that the members connect from. */
  readonly networkCount: number
  /** The members that can become supernodes or hubs. */
  readonly #eligibleOldestFirst: readonly OverlayMember[]
  readonly #lastRanks = new LastResult<ReadonlyMap<string, number>>()
  readonly #lastClusters = new LastResult<ReadonlyMap<string, Cluster>>()

  private constructor(members: readonly OverlayMember[]) {
    this.members = members
    this.networkCount = new Set(members.map(({ network }) => network)).size
    this.#eligibleOldestFirst = members
      .filter(({ isForwarder, isReachable, isReserve }) => isForwarder && isReachable && !isReserve)
      .sort(byJoinTime)
  }

  /** Returns the cached group for a roster, which must not be modified afterwards. */
  static fromRoster(members: readonly OverlayMember[]): Group {
    const group = groupCache.get(members) ?? new Group(members)
    groupCache.set(members, group)
    return group
  }

  getRole(peer: string, settings: ConnectionSettings): Role {
    const rank = this.#ranks(settings).get(peer)
    if (rank === undefined) {
      return 'leaf'
    }

    const fractionAhead = rank / this.members.length
    if (fractionAhead < SUPER_FRACTION) {
      return 'super'
    }

    return fractionAhead < SUPER_FRACTION + HUB_FRACTION ? 'hub' : 'leaf'
  }

  /** Returns the cluster of each member. */
  clusters(settings: ConnectionSettings, shape: Shape): ReadonlyMap<string, Cluster> {
    const isStar = shape === 'star'

    // The key must list every setting that `findClusters` and `#ranks` read.
    const { clusterDiameterMs, hubsMin, hubsMax, supernodes } = settings
    const key = [isStar, clusterDiameterMs, hubsMin, hubsMax, supernodes].join()

    return this.#lastClusters.get(key, () => {
      const ranked = [...this.#ranks(settings).keys()]

      // In a star, the supernodes already serve the whole overlay, so they cannot also be hubs.
      // Other shapes have no use for supernodes, so every ranked peer is a candidate.
      const isSupernode = (peer: string) => isStar && this.getRole(peer, settings) === 'super'
      const hubCandidates = ranked.filter((peer) => !isSupernode(peer))

      return findClusters(this.members, hubCandidates, settings)
    })
  }

  /** Returns true if enough eligible members have stayed long enough to serve as supernodes. */
  isStable(nowMs: number): boolean {
    const requiredCount = Math.max(1, Math.ceil(this.members.length * STABLE_FRACTION))
    const lastRequired = this.#eligibleOldestFirst[requiredCount - 1]
    return lastRequired !== undefined && nowMs - lastRequired.joinedAtMs >= STABLE_AGE_MS
  }

  /**
   * Ranks the eligible members, starting at 0. The peers that the application prefers as supernodes
   * come first, and then the oldest.
   */
  #ranks({ supernodes: preferredIds }: ConnectionSettings): ReadonlyMap<string, number> {
    return this.#lastRanks.get(preferredIds, () => {
      const isPreferred = ({ peer: endpointKey }: OverlayMember) =>
        preferredIds.includes(parseEndpointKey(endpointKey).id)
      const preferred = this.#eligibleOldestFirst.filter(isPreferred)
      const others = this.#eligibleOldestFirst.filter((member) => !isPreferred(member))

      return new Map([...preferred, ...others].map(({ peer }, rank) => [peer, rank]))
    })
  }
}

// ---- clusters -----------------------------------------------------------------------------------

/**
 * Only the oldest members up to this number are clustered, because the work grows with the cube of
 * their number. Honest groups are rarely larger.
 */
const CLUSTERED_MAX = 160

type PlacedMember = OverlayMember & { readonly placement: Placement }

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
 * cluster of `CLUSTER_SIZE_MIN` belong to none.
 *
 * `rankedPeers` lists the peers that are eligible as hubs, best first: the application's preferred
 * peers, and then the rest from oldest to youngest.
 */
function findClusters(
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
    if (members.length < CLUSTER_SIZE_MIN) {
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
function byJoinTime(a: OverlayMember, b: OverlayMember): number {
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
