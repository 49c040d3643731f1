// Tracks the neighbour slots of one peer in a mesh of direct links. It decides which slots are
// empty, who may fill them, and who is pruned first.
//
// A slot is `near` (low latency), `random`, or `super` (a link to a supernode, which serves the
// whole mesh). In a `complete` mesh everyone links to everyone, so only the total is limited. A
// neighbour is *chosen* if we asked for the link, rather than the peer.
//
// The limits depend on a peer's role in its group (group.ts), on whether it forwards the messages
// of others or is a *light peer*, and on its `network`, which is its internet provider.

import { DEGREE_MAX } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { Cluster } from './clusters.ts'
import { Group } from './group.ts'
import { minBy, type Neighbour } from './neighbour.ts'
import type { OverlayMember, Role, Shape, Slot } from './types.ts'

/** The target number of neighbours outside a browser. */
export const SERVER_DEGREE = 14
/**
 * Maximum number of light peers, such as phones, that are accepted as neighbours. Light peers do
 * not count towards `DEGREE_MAX`, because an overlay can have more light peers than forwarders.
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
const NO_MEMBERS: readonly OverlayMember[] = []

export class Slots {
  readonly #settings: ConnectionSettings
  readonly #occupants = new Map<string, Neighbour>()
  #self: OverlayMember
  #shape: Shape = 'complete'
  #home = Group.fromRoster(NO_MEMBERS)
  #clusters: ReadonlyMap<string, Cluster> | undefined

  constructor(self: OverlayMember, settings: ConnectionSettings) {
    this.#self = self
    this.#settings = settings
  }

  // ---- our place in the overlay -----------------------------------------------------------------

  /** Our own entry in the list of members. */
  get self(): OverlayMember {
    return this.#self
  }

  get shape(): Shape {
    return this.#shape
  }

  /** The members of our own group. */
  get home(): Group {
    return this.#home
  }

  /** The cluster of each member of the home group. Undefined while clusters are turned off. */
  get clusters(): ReadonlyMap<string, Cluster> | undefined {
    return this.#clusters
  }

  setSelf(member: OverlayMember): void {
    this.#self = member
  }

  setHomeRoster(members: readonly OverlayMember[]): void {
    this.#home = Group.fromRoster(members)
  }

  /** Sets the overlay's shape, and derives the clusters from it and from the current roster. */
  reshape(shape: Shape): void {
    const usesClusters = this.#settings.clusters === 'on'

    this.#shape = shape
    this.#clusters = usesClusters ? this.#home.clusters(this.#settings, shape) : undefined
  }

  get role(): Role {
    return this.roleIn(this.#home, this.#self.peer)
  }

  /**
   * Returns a peer's role. Only a star has supernodes, and latency clusters choose their own hubs.
   */
  roleIn(group: Group, peer: string): Role {
    const role = this.#shape === 'star' ? group.getRole(peer, this.#settings) : 'leaf'
    if (this.#clusters === undefined || role === 'super') {
      return role
    }

    return this.#clusters.get(peer)?.hubs.some((hub) => hub.peer === peer) ? 'hub' : 'leaf'
  }

  get cluster(): Cluster | undefined {
    return this.#clusters?.get(this.#self.peer)
  }

  /**
   * How full this peer is as a hub. It is 0 if it has room but serves no leaves over near links,
   * and 100 if it has no free slots for forwarders.
   */
  get loadPercent(): number {
    const served = this.count(
      ({ slot, member }) => slot === 'near' && this.roleIn(this.#home, member.peer) === 'leaf',
    )
    const free = this.#forwardersMax - this.count(({ member }) => member.isForwarder)

    return free > 0 ? Math.round((100 * served) / (served + free)) : 100
  }

  // ---- the peers in our slots -------------------------------------------------------------------

  /** All of them, including those that have not accepted yet. */
  get occupants(): ReadonlyMap<string, Neighbour> {
    return this.#occupants
  }

  fill(neighbour: Neighbour): void {
    this.#occupants.set(neighbour.member.peer, neighbour)
  }

  free(peer: string): void {
    this.#occupants.delete(peer)
  }

  /** The neighbours that have been accepted on both sides. */
  get joined(): Neighbour[] {
    return [...this.#occupants.values()].filter(({ state }) => state === 'joined')
  }

  count(matches: (neighbour: Neighbour) => boolean): number {
    let count = 0
    for (const neighbour of this.#occupants.values()) {
      if (matches(neighbour)) {
        count++
      }
    }

    return count
  }

  /** True if we have fewer forwarding neighbours than our minimum. */
  get isUnderconnected(): boolean {
    const { degreeLow, linksMin, serverLinksMin } = this.#settings
    const browserMin = this.#self.isForwarder ? degreeLow : linksMin
    const min = this.#self.isServer ? serverLinksMin : browserMin

    return this.count(({ state, member }) => state === 'joined' && member.isForwarder) < min
  }

  // ---- who may fill a slot, and who must leave one ----------------------------------------------

  /** Returns true if the peer should make another link of this kind. */
  lacks(slot: Slot): boolean {
    const { superLinks } = this.#settings
    if (this.#shape === 'complete') {
      return slot === 'random' && this.#occupants.size < this.#forwardersMax
    }

    const chosenCount = this.count((other) => other.slot === slot && other.isChosen)

    // Incoming links never fill these slots, so attackers cannot isolate a peer by flooding it with
    // requests for links.
    if (slot === 'random' && chosenCount < CHOSEN_LINKS) {
      return true
    }

    if (!this.#hasCapacity({ isForwarder: true })) {
      return false
    }

    if (slot === 'super') {
      return this.#shape === 'star' && this.#self.isForwarder && chosenCount < superLinks
    }

    // A supernode keeps its remaining slots free for the ordinary peers that connect to it.
    if (this.role === 'super' && !this.#self.isServer) {
      return false
    }

    // The target is split between near and random links. Random ones get the odd slot.
    const target =
      slot === 'near' ? Math.floor(this.#targetDegree / 2) : Math.ceil(this.#targetDegree / 2)
    return this.count((other) => other.slot === slot && other.member.isForwarder) < target
  }

  /**
   * Returns true if a link to the member would respect the rules for light peers and the
   * per-network limit. `replaced` is a neighbour to leave out of the count.
   */
  fits(member: OverlayMember, replaced?: Neighbour): boolean {
    if (this.#shape === 'complete') {
      return true
    }

    if (!member.isForwarder && !this.#self.isForwarder) {
      return false
    }

    const inSameNetwork = this.count(
      (other) => other !== replaced && other.member.network === member.network,
    )
    return inSameNetwork < this.#perNetworkMax
  }

  /**
   * Returns true if we should accept a peer that asks for a slot. An underconnected peer is
   * accepted even if our near and random slots are full.
   */
  admits(member: OverlayMember, slot: Slot, isUnderconnected: boolean): boolean {
    if (!this.fits(member) || !this.#hasCapacity(member)) {
      return false
    }

    if (this.#shape === 'complete' || isUnderconnected) {
      return true
    }

    return slot === 'super' ? this.role === 'super' : this.count(isInMesh) < this.#meshLinksMax
  }

  /**
   * Returns a neighbour to prune if there are too many. A surplus can arise after a change of shape
   * or role, or after we have accepted peers that had too few neighbours.
   */
  findSurplus(nowMs: number): Neighbour | undefined {
    if (this.#shape === 'complete') {
      return undefined
    }

    const { joined } = this

    // Each limit is checked in turn: per network, in total, on forwarders, and on the mesh.
    const misfits = joined.filter((neighbour) => !this.fits(neighbour.member, neighbour))
    if (misfits.length > 0) {
      return this.leastUseful(misfits, nowMs)
    }

    if (joined.length > this.#neighboursMax) {
      return this.leastUseful(joined, nowMs)
    }

    const forwarders = joined.filter(({ member }) => member.isForwarder)
    if (forwarders.length > this.#forwardersMax) {
      return this.leastUseful(forwarders, nowMs)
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
    return minBy(inbound.length > 0 ? inbound : neighbours, (other) => other.score(nowMs))
  }

  /** Light peers and forwarders have separate quotas, so that neither kind crowds out the other. */
  #hasCapacity({ isForwarder }: Pick<OverlayMember, 'isForwarder'>): boolean {
    if (this.#shape === 'complete') {
      return this.#occupants.size < this.#forwardersMax
    }

    const lightPeersMax = this.#neighboursMax - DEGREE_MAX
    const quota = isForwarder ? this.#forwardersMax : lightPeersMax
    const used = this.count(({ member }) => member.isForwarder === isForwarder)
    return used < quota && this.#occupants.size < this.#neighboursMax
  }

  // ---- limits -----------------------------------------------------------------------------------

  /** Maximum number of neighbours of any kind. */
  get #neighboursMax(): number {
    return Math.max(this.#forwardersMax, DEGREE_MAX + LIGHT_LINKS_MAX)
  }

  /** The number of near and random neighbours that this peer aims for. */
  get #targetDegree(): number {
    if (this.#self.isServer) {
      return SERVER_DEGREE
    }

    return this.#self.isForwarder ? this.#settings.degree : this.#settings.linksMin
  }

  /** Maximum number of forwarders in near and random slots. */
  get #meshLinksMax(): number {
    const { degreeHigh } = this.#settings
    if (this.#self.isServer) {
      return this.#forwardersMax
    }

    return this.role === 'hub' ? DEGREE_MAX : degreeHigh
  }

  /** Maximum number of forwarders, in all slots together. */
  get #forwardersMax(): number {
    const { serverLinksMax } = this.#settings
    if (this.#self.isServer) {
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
    if (this.#home.networkCount <= 1) {
      return Number.POSITIVE_INFINITY
    }

    return Math.max(PER_NETWORK_MAX, Math.ceil(degreeHigh / this.#home.networkCount))
  }
}

/** The mesh consists of the forwarders in near and random slots. */
const isInMesh = ({ slot, member }: Neighbour) => slot !== 'super' && member.isForwarder
