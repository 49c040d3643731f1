// An *overlay* is a mesh of direct links, and a *group* is a hidden room in which its peers find
// each other. Every member derives the same roles from the room's roster, without coordination.
//
// A *supernode* serves the whole overlay, and a *hub* serves the peers near it. Both roles go to
// the best-ranked of the reachable peers that forward messages for others. Everyone else is a leaf.
//
// Hubs are normally chosen from the whole group. With the setting `clusters`, the group is instead
// divided into clusters of nearby peers, each with its own hubs.

import { MINUTE_MS } from '../../core/base/units.ts'
import { parseEndpointKey } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'
import { byJoinTime, type Cluster, findClusters } from './clusters.ts'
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
      .filter(({ isForwarder, isReachable }) => isForwarder && isReachable)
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
    const { clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes } = settings
    const key = [isStar, clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes].join()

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
