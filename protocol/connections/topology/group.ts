// A *group* is a hidden room in which the peers of a mesh find each other. Every member derives the
// same roles from the room's member list, without coordination.
//
// A *supernode* serves the whole mesh, and a *hub* serves the peers near it. Both roles go only to
// forwarders, the peers that pass on the messages of others. Everyone else is a leaf.

import { MINUTE_MS } from '../../core/base/units.ts'
import { parseEndpointKey } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'
import { byJoinTime, type Cluster, findClusters } from './clusters.ts'
import type { OverlayMember, Role, Shape } from './types.ts'

/**
 * The fractions of a group that become supernodes and hubs. Reachable forwarders are ranked by join
 * time. The oldest become supernodes, and the next oldest become hubs.
 */
const SUPER_FRACTION = 0.1
const HUB_FRACTION = 0.2
/**
 * A large overlay becomes a star, in which peers link to supernodes, if this fraction of a group is
 * reachable and has been a member for `STABLE_AGE_MS`.
 */
const STABLE_FRACTION = 0.05
const STABLE_AGE_MS = 10 * MINUTE_MS

/**
 * Caches the `Group` of each roster array. In large simulations, many topology machines are given
 * the same array, so this saves most of the sorting.
 */
const groupCache = new WeakMap<readonly OverlayMember[], Group>()

/** Derives the roles, number of networks and stability of a group from its roster. */
export class Group {
  readonly members: readonly OverlayMember[]
  /** The number of different networks that the members connect from. */
  readonly networkCount: number
  /** The members that can become supernodes or hubs, oldest first. */
  readonly #eligible: readonly OverlayMember[]
  /** The last results of `#ranks` and `clusters`, each with the settings that it depends on. */
  #ranking:
    | { readonly supernodes: readonly string[]; readonly ranks: ReadonlyMap<string, number> }
    | undefined
  #clustering: { readonly key: string; readonly clusters: ReadonlyMap<string, Cluster> } | undefined

  private constructor(members: readonly OverlayMember[]) {
    this.members = members
    this.networkCount = new Set(members.map(({ network }) => network)).size
    this.#eligible = members
      .filter(({ isForwarder, isReachable }) => isForwarder && isReachable)
      .sort(byJoinTime)
  }

  /** Returns the cached group for a roster, which must not be modified afterwards. */
  static fromRoster(members: readonly OverlayMember[]): Group {
    const group = groupCache.get(members) ?? new Group(members)
    groupCache.set(members, group)
    return group
  }

  getRole(peer: string, { supernodes }: ConnectionSettings): Role {
    const rank = this.#ranks(supernodes).get(peer) ?? Number.POSITIVE_INFINITY
    const fraction = rank / this.members.length
    if (fraction < SUPER_FRACTION) {
      return 'super'
    }

    return fraction < SUPER_FRACTION + HUB_FRACTION ? 'hub' : 'leaf'
  }

  /**
   * Returns the latency cluster of each member. In a star, supernodes serve the whole overlay, so
   * they are not eligible as hubs.
   */
  clusters(settings: ConnectionSettings, shape: Shape): ReadonlyMap<string, Cluster> {
    const isStar = shape === 'star'
    const { clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes } = settings
    const key = [isStar, clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes].join()
    if (this.#clustering?.key !== key) {
      const ranked = [...this.#ranks(supernodes).keys()]
      const hubCandidates = isStar
        ? ranked.filter((peer) => this.getRole(peer, settings) !== 'super')
        : ranked
      this.#clustering = { key, clusters: findClusters(this.members, hubCandidates, settings) }
    }

    return this.#clustering.clusters
  }

  /** Returns true if enough eligible members have stayed long enough to serve as supernodes. */
  isStable(nowMs: number): boolean {
    const requiredCount = Math.max(1, Math.ceil(this.members.length * STABLE_FRACTION))
    const youngest = this.#eligible[requiredCount - 1]
    return youngest !== undefined && nowMs - youngest.joinedAtMs >= STABLE_AGE_MS
  }

  /** Ranks the eligible members: first those whose ids are in `supernodes`, then the oldest. */
  #ranks(supernodes: readonly string[]): ReadonlyMap<string, number> {
    if (this.#ranking?.supernodes !== supernodes) {
      const listed = new Set(supernodes)
      const order = ({ peer }: OverlayMember) => (listed.has(parseEndpointKey(peer).id) ? 0 : 1)
      const ranked = this.#eligible.toSorted((a, b) => order(a) - order(b))
      this.#ranking = { supernodes, ranks: new Map(ranked.map(({ peer }, rank) => [peer, rank])) }
    }

    return this.#ranking.ranks
  }
}
