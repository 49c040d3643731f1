// One peer's view of an *overlay*, a mesh of direct links: its own place in it, and the peers that
// occupy its slots for links. slot-rules.ts decides who may fill a slot.
//
// Peers find each other in hidden rooms called *groups*, and each peer has a home group. Each
// member of a group has a role: a supernode (`super`) serves the whole overlay, a `hub` serves the
// peers near it, and every other peer is a `leaf`. A *forwarder* is a peer that passes on the
// messages of others.

import type { ConnectionSettings } from '../settings.ts'
import type { Cluster } from './clusters.ts'
import { Group } from './group.ts'
import { type LinkLimits, limitsFor } from './link-limits.ts'
import type { Occupant } from './occupant.ts'
import type { OverlayMember, Role, Shape, Slot } from './types.ts'

const NO_MEMBERS: readonly OverlayMember[] = []

export class Slots {
  readonly settings: ConnectionSettings
  readonly #occupants = new Map<string, Occupant>()
  #self: OverlayMember
  #shape: Shape = 'complete'
  #home = Group.fromRoster(NO_MEMBERS)
  #clusterByPeer: ReadonlyMap<string, Cluster> | undefined

  constructor(self: OverlayMember, settings: ConnectionSettings) {
    this.#self = self
    this.settings = settings
  }

  // ---- our place in the overlay -----------------------------------------------------------------

  /** Our own entry in the list of members. */
  get self(): OverlayMember {
    return this.#self
  }

  /** How the overlay is linked, which depends on its size. Only a `star` has supernodes. */
  get shape(): Shape {
    return this.#shape
  }

  get home(): Group {
    return this.#home
  }

  /**
   * With the setting `clusters`, the home group is divided into clusters of peers that are near
   * each other. Without it, this is undefined.
   */
  get clusterByPeer(): ReadonlyMap<string, Cluster> | undefined {
    return this.#clusterByPeer
  }

  setSelf(member: OverlayMember): void {
    this.#self = member
  }

  setHomeRoster(members: readonly OverlayMember[]): void {
    this.#home = Group.fromRoster(members)
  }

  /** Sets the overlay's shape, and derives the clusters from it and from the current roster. */
  reshape(shape: Shape): void {
    const usesClusters = this.settings.clusters === 'on'

    this.#shape = shape
    this.#clusterByPeer = usesClusters ? this.#home.clusters(this.settings, shape) : undefined
  }

  get role(): Role {
    return this.roleIn(this.#home, this.#self.peer)
  }

  /**
   * Returns the role of a member of this group. In a star, the group ranks its members, and the
   * best ones become supernodes and hubs.
   */
  roleIn(group: Group, peer: string): Role {
    const roleByRank = this.#shape === 'star' ? group.getRole(peer, this.settings) : 'leaf'
    if (this.#clusterByPeer === undefined || roleByRank === 'super') {
      return roleByRank
    }

    // Each cluster chooses its own hubs. We know only the clusters of our home group.
    const cluster = this.#clusterByPeer.get(peer)
    const isHub = cluster?.hubs.some((hub) => hub.peer === peer)
    return isHub ? 'hub' : 'leaf'
  }

  get limits(): LinkLimits {
    return limitsFor(this.#self, this.role, this.settings)
  }

  get ownCluster(): Cluster | undefined {
    return this.#clusterByPeer?.get(this.#self.peer)
  }

  /** How full this peer is as a hub: the nearby leaves that it serves, out of those it could. */
  get loadPercent(): number {
    const servedLeaves = this.count(
      ({ slot, member }) => slot === 'near' && this.roleIn(this.#home, member.peer) === 'leaf',
    )
    const freeSlots = this.limits.forwardersMax - this.count(({ member }) => member.isForwarder)
    const capacity = servedLeaves + freeSlots

    return freeSlots > 0 ? Math.round((100 * servedLeaves) / capacity) : 100
  }

  // ---- the peers in our slots -------------------------------------------------------------------

  /** All of them, including those that have not accepted yet. */
  get occupants(): ReadonlyMap<string, Occupant> {
    return this.#occupants
  }

  fill(occupant: Occupant): void {
    this.#occupants.set(occupant.member.peer, occupant)
  }

  free(peer: string): void {
    this.#occupants.delete(peer)
  }

  /** The occupants whose links both sides have accepted. */
  get neighbours(): Occupant[] {
    return [...this.#occupants.values()].filter(({ state }) => state === 'accepted')
  }

  count(matches: (occupant: Occupant) => boolean): number {
    let count = 0
    for (const occupant of this.#occupants.values()) {
      if (matches(occupant)) {
        count++
      }
    }

    return count
  }

  /** Counts the links that we have opened in one kind of slot: `near`, `random` or `super`. */
  countOpenedByUs(slot: Slot): number {
    return this.count((occupant) => occupant.slot === slot && occupant.isOpenedByUs)
  }

  /** True if too few of our neighbours forward the messages of others. */
  get isUnderconnected(): boolean {
    const forwarders = this.neighbours.filter(({ member }) => member.isForwarder)
    return forwarders.length < this.limits.forwardersMin
  }
}
