// Tracks the neighbour slots of one peer in an overlay. It decides which slots are empty, who may
// fill them, and who is pruned first.

import { MINUTE_MS } from '../../core/base/units.ts'
import { parseEndpointKey } from '../frames.ts'
import { DEGREE_MAX } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import { byJoinTime, type Cluster, findClusters } from './clusters.ts'
import { lowest, type Neighbour } from './neighbour.ts'
import type { OverlayMember, Role, Shape, Slot } from './types.ts'

/** The target number of neighbours outside a browser. */
export const SERVER_DEGREE = 14
/**
 * Maximum number of light peers, such as phones, that are accepted as neighbours. Light peers do
 * not count towards `DEGREE_MAX`, because an overlay can have more light peers than relay peers.
 */
const LIGHT_LINKS_MAX = 8
/**
 * Number of random neighbours that a peer always chooses itself, so that attackers cannot occupy
 * all of its slots by connecting first.
 */
export const CHOSEN_LINKS = 2
/**
 * Maximum number of neighbours from one network, provided that the group spans at least four
 * networks.
 */
export const PER_NETWORK_MAX = 2
export const SUPER_DEGREE_MAX = 20
/**
 * The fractions of a group that become supernodes and hubs. Reachable relay peers are ranked by
 * join time. The oldest become supernodes, and the next oldest become hubs.
 */
const SUPER_FRACTION = 0.1
const HUB_FRACTION = 0.2
/**
 * A large overlay becomes a star if this fraction of a group is reachable and has been a member for
 * `STABLE_AGE_MS`.
 */
const STABLE_FRACTION = 0.05
const STABLE_AGE_MS = 10 * MINUTE_MS

/**
 * Machines that share a roster also share its `Group`, which saves most of the sorting in large
 * simulations.
 */
const groups = new WeakMap<readonly OverlayMember[], Group>()

/** Derives the roles, number of networks and stability of a group from its roster. */
export class Group {
  readonly members: readonly OverlayMember[]
  readonly networks: number
  /** The members that can become supernodes or hubs, oldest first. */
  readonly #eligible: readonly OverlayMember[]
  #ranking:
    | { readonly supernodes: readonly string[]; readonly ranks: ReadonlyMap<string, number> }
    | undefined
  #clustering: { readonly key: string; readonly clusters: ReadonlyMap<string, Cluster> } | undefined

  private constructor(members: readonly OverlayMember[]) {
    this.members = members
    this.networks = new Set(members.map(({ network }) => network)).size
    this.#eligible = members
      .filter(({ isRelayPeer, isReachable }) => isRelayPeer && isReachable)
      .sort(byJoinTime)
  }

  static of(members: readonly OverlayMember[]): Group {
    const group = groups.get(members) ?? new Group(members)
    groups.set(members, group)
    return group
  }

  roleOf(peer: string, { supernodes }: ConnectionSettings): Role {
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
  clusters(settings: ConnectionSettings, isStar: boolean): ReadonlyMap<string, Cluster> {
    const { clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes } = settings
    const key = [isStar, clusterDiameterMs, clusterSizeMin, hubsMin, hubsMax, supernodes].join()
    if (this.#clustering?.key !== key) {
      const ranked = [...this.#ranks(supernodes).keys()].filter(
        (peer) => !isStar || this.roleOf(peer, settings) !== 'super',
      )
      this.#clustering = { key, clusters: findClusters(this.members, ranked, settings) }
    }

    return this.#clustering.clusters
  }

  isStable(nowMs: number): boolean {
    const requiredCount = Math.max(1, Math.ceil(this.members.length * STABLE_FRACTION))
    const youngest = this.#eligible[requiredCount - 1]
    return youngest !== undefined && nowMs - youngest.joinedAtMs >= STABLE_AGE_MS
  }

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

const NO_MEMBERS: readonly OverlayMember[] = []

export class Slots {
  readonly #settings: ConnectionSettings
  /** The occupied slots, keyed by peer. This includes peers that have not accepted yet. */
  readonly taken = new Map<string, Neighbour>()
  self: OverlayMember
  shape: Shape = 'complete'
  home = Group.of(NO_MEMBERS)
  /**
   * The cluster of each member of the home group. Undefined while latency clusters are disabled.
   */
  clusters: ReadonlyMap<string, Cluster> | undefined

  constructor(self: OverlayMember, settings: ConnectionSettings) {
    this.self = self
    this.#settings = settings
  }

  get role(): Role {
    return this.roleIn(this.home, this.self.peer)
  }

  roleIn(group: Group, peer: string): Role {
    const role = this.shape === 'star' ? group.roleOf(peer, this.#settings) : 'leaf'
    if (this.clusters === undefined || role === 'super') {
      return role
    }

    return this.clusters.get(peer)?.hubs.some((hub) => hub.peer === peer) ? 'hub' : 'leaf'
  }

  get cluster(): Cluster | undefined {
    return this.clusters?.get(this.self.peer)
  }

  /**
   * The leaves that this peer serves over near links, as a percentage of those plus its free slots.
   * A peer that accepts no more links is at 100.
   */
  get loadPercent(): number {
    const served = this.count(
      ({ slot, member }) => slot === 'near' && this.roleIn(this.home, member.peer) === 'leaf',
    )
    const free = this.#capacity - this.count(({ member }) => member.isRelayPeer)

    return free > 0 ? Math.round((100 * served) / (served + free)) : 100
  }

  get joined(): Neighbour[] {
    return [...this.taken.values()].filter(({ state }) => state === 'joined')
  }

  count(matches: (neighbour: Neighbour) => boolean): number {
    let count = 0
    for (const neighbour of this.taken.values()) {
      if (matches(neighbour)) {
        count++
      }
    }

    return count
  }

  get isUnderconnected(): boolean {
    const { degreeLow, linksMin, serverLinksMin } = this.#settings
    const browserMin = this.self.isRelayPeer ? degreeLow : linksMin
    const min = this.self.isServer ? serverLinksMin : browserMin

    return this.count(({ state, member }) => state === 'joined' && member.isRelayPeer) < min
  }

  /** Returns true if the peer should make another link of this kind. */
  lacks(slot: Slot): boolean {
    const { superLinks } = this.#settings
    if (this.shape === 'complete') {
      return slot === 'random' && this.taken.size < this.#capacity
    }

    const chosen = this.count((other) => other.slot === slot && other.isChosen)

    // Incoming links never fill these slots, so attackers cannot isolate a peer by flooding it with
    // `graft` messages.
    if (slot === 'random' && chosen < CHOSEN_LINKS) {
      return true
    }

    if (!this.#hasCapacity({ isRelayPeer: true })) {
      return false
    }

    if (slot === 'super') {
      return this.shape === 'star' && this.self.isRelayPeer && chosen < superLinks
    }

    // A supernode keeps its remaining slots free for the ordinary peers that connect to it.
    if (this.role === 'super' && !this.self.isServer) {
      return false
    }

    const half =
      slot === 'near' ? Math.floor(this.#targetDegree / 2) : Math.ceil(this.#targetDegree / 2)
    return this.count((other) => other.slot === slot && other.member.isRelayPeer) < half
  }

  /**
   * Returns true if a link to the member would respect the rules for light peers and the
   * per-network limit.
   */
  fits(member: OverlayMember, leaving?: Neighbour): boolean {
    if (this.shape === 'complete') {
      return true
    }

    if (!member.isRelayPeer && !this.self.isRelayPeer) {
      return false
    }

    const same = this.count((other) => other !== leaving && other.member.network === member.network)
    return same < this.#perNetworkMax
  }

  admits(member: OverlayMember, slot: Slot, isUnderconnected: boolean): boolean {
    if (!this.fits(member) || !this.#hasCapacity(member)) {
      return false
    }

    if (this.shape === 'complete' || isUnderconnected) {
      return true
    }

    return slot === 'super' ? this.role === 'super' : this.count(isInMesh) < this.#meshLinksMax
  }

  /**
   * Returns a neighbour to prune if there are too many. A surplus can arise after a change of shape
   * or role, or after we have accepted peers that had too few neighbours.
   */
  surplus(nowMs: number): Neighbour | undefined {
    if (this.shape === 'complete') {
      return undefined
    }

    const { joined } = this
    const misfits = joined.filter((neighbour) => !this.fits(neighbour.member, neighbour))
    if (misfits.length > 0) {
      return this.leastUseful(misfits, nowMs)
    }

    if (joined.length > this.#neighboursMax) {
      return this.leastUseful(joined, nowMs)
    }

    const relayPeers = joined.filter(({ member }) => member.isRelayPeer)
    if (relayPeers.length > this.#capacity) {
      return this.leastUseful(relayPeers, nowMs)
    }

    const inMesh = joined.filter(isInMesh)
    return inMesh.length > this.#meshLinksMax ? this.leastUseful(inMesh, nowMs) : undefined
  }

  /**
   * Returns the neighbour with the lowest score. Neighbours that we chose ourselves are considered
   * only if there are no others.
   */
  leastUseful(neighbours: readonly Neighbour[], nowMs: number): Neighbour | undefined {
    const inbound = neighbours.filter(({ isChosen }) => !isChosen)
    return lowest(inbound.length > 0 ? inbound : neighbours, (other) => other.score(nowMs))
  }

  /**
   * Light peers and relay peers have separate quotas, so that neither kind crowds out the other.
   */
  #hasCapacity({ isRelayPeer }: Pick<OverlayMember, 'isRelayPeer'>): boolean {
    if (this.shape === 'complete') {
      return this.taken.size < this.#capacity
    }

    const quota = isRelayPeer ? this.#capacity : this.#neighboursMax - DEGREE_MAX
    const used = this.count(({ member }) => member.isRelayPeer === isRelayPeer)
    return used < quota && this.taken.size < this.#neighboursMax
  }

  /** Maximum number of neighbours of any kind. */
  get #neighboursMax(): number {
    return Math.max(this.#capacity, DEGREE_MAX + LIGHT_LINKS_MAX)
  }

  /** The number of near and random neighbours that this peer aims for. */
  get #targetDegree(): number {
    if (this.self.isServer) {
      return SERVER_DEGREE
    }

    return this.self.isRelayPeer ? this.#settings.degree : this.#settings.linksMin
  }

  /** Maximum number of relay peers in near and random slots. */
  get #meshLinksMax(): number {
    const { degreeHigh } = this.#settings
    if (this.self.isServer) {
      return this.#capacity
    }

    return this.role === 'hub' ? DEGREE_MAX : degreeHigh
  }

  /** Maximum number of relay peers, in all slots together. */
  get #capacity(): number {
    const { serverLinksMax } = this.#settings
    if (this.self.isServer) {
      return serverLinksMax
    }

    return this.role === 'super' ? SUPER_DEGREE_MAX : DEGREE_MAX
  }

  /**
   * The per-network limit is raised when a group spans only a few networks, so that the peers in
   * one classroom can still form a mesh.
   */
  get #perNetworkMax(): number {
    const { degreeHigh } = this.#settings
    if (this.home.networks <= 1) {
      return Number.POSITIVE_INFINITY
    }

    return Math.max(PER_NETWORK_MAX, Math.ceil(degreeHigh / this.home.networks))
  }
}

const isInMesh = ({ slot, member }: Neighbour) => slot !== 'super' && member.isRelayPeer
