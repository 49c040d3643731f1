// Picks the peers that could become our neighbours in a mesh where each peer links to only a few
// others. The topology machine (machine.ts) then links to them.
//
// Candidates are the members of two hidden rooms: our home group, and a temporary group. While the
// edge is unreachable, our neighbours introduce their own neighbours instead.
//
// Each candidate is for one *slot*: `near` for low latency, `random` for connectivity, or `super`
// for a supernode, which serves the whole mesh. For a `near` slot we prefer a *hub*, a long-lived
// peer that serves the cluster of peers around it.

import { pickOne } from '../../core/base/random.ts'
import { distanceKm } from '../../core/room/origin.ts'
import type { Backoff } from '../backoff.ts'
import { SCORE_ROUND_TRIP_MS } from '../limits.ts'
import { estimateMs, KM_PER_MS } from './coordinates.ts'
import type { Group } from './group.ts'
import { type Candidate, computeScore, minBy, type Neighbour } from './neighbour.ts'
import type { Slots } from './slots.ts'
import type { TemporaryGroup } from './temporary-group.ts'
import type { OverlayMember, Role, Slot, TopologyConfig } from './types.ts'

/**
 * A neighbour that was chosen for low latency is replaced if another peer's score is higher by this
 * fraction in two consecutive rounds.
 */
const REPLACEMENT_MARGIN = 0.2

/** What the candidates are chosen from. This class only reads it. */
interface Sources {
  readonly slots: Slots
  readonly temporary: TemporaryGroup
  /** When we may try each peer again after a failure. */
  readonly backoff: Backoff
}

export class Candidates {
  readonly #config: TopologyConfig
  readonly #slots: Slots
  readonly #temporary: TemporaryGroup
  readonly #backoff: Backoff
  /** For each neighbour, the peers that it has introduced to us. */
  readonly #introductions = new WeakMap<Neighbour, readonly string[]>()

  constructor(config: TopologyConfig, { slots, temporary, backoff }: Sources) {
    this.#config = config
    this.#slots = slots
    this.#temporary = temporary
    this.#backoff = backoff
  }

  recordIntroductions(introducer: Neighbour, peers: readonly string[]): void {
    this.#introductions.set(introducer, peers)
  }

  /**
   * Picks a member of a group. A `near` slot gets the closest member of the home group, and a
   * `random` slot preferably gets a member of the temporary group. The first supernode is picked
   * like a `near` neighbour, and further supernodes like `random` ones.
   *
   * `replaced` is the neighbour that would make way, and so does not count against any limit.
   */
  pickMember(slot: Slot, nowMs: number, replaced?: Neighbour): Candidate | undefined {
    const { random } = this.#config
    const availableIn = (group: Group | undefined) =>
      this.#availableCandidates(group, slot, nowMs, replaced)

    if (this.isFilledByProximity(slot)) {
      const available = availableIn(this.#slots.home)
      return this.#nearest(this.#neededHubs(available)) ?? this.#nearest(available)
    }

    const fromTemporaryGroup = pickOne(availableIn(this.#temporary.group), random)
    return fromTemporaryGroup ?? pickOne(availableIn(this.#slots.home), random)
  }

  /** Returns true if the slot is filled by proximity, and false if it is filled at random. */
  isFilledByProximity(slot: Slot): boolean {
    if (slot !== 'super') {
      return slot === 'near'
    }

    // Only the links that we have opened count, and not those that a peer has opened to us.
    const supernodeLinks = this.#slots.count((other) => other.slot === 'super' && other.isChosen)
    return supernodeLinks === 0
  }

  /**
   * Returns a hub that should replace the given near neighbour. Clusters and their hubs change over
   * time, so links have to follow them.
   */
  findHubToReplace(neighbour: Neighbour, nowMs: number): Candidate | undefined {
    if (this.#slots.cluster === undefined) {
      return undefined
    }

    const available = this.#availableCandidates(this.#slots.home, 'near', nowMs, neighbour)
    return this.#nearest(this.#neededHubs(available))
  }

  /**
   * Returns true for the links that hold latency clusters (clusters.ts) together: from a member to
   * a hub of its own cluster, and from a hub to the hubs of nearby clusters. Clusters are formed
   * from estimated round trips, so we allow a measured one to be twice the cluster's diameter. If
   * it is longer still, the peer's coordinate was wrong or dishonest.
   */
  isClusterLink(from: OverlayMember, to: OverlayMember, roundTripMs: number | undefined): boolean {
    const slots = this.#slots
    const { interClusterMs, clusterDiameterMs } = this.#config.settings
    const cluster = slots.clusters?.get(from.peer)
    if (cluster === undefined || roundTripMs === undefined) {
      return false
    }

    if (slots.roleIn(slots.home, to.peer) !== 'hub') {
      return false
    }

    const isSameCluster = cluster === slots.clusters?.get(to.peer)
    if (slots.roleIn(slots.home, from.peer) === 'hub') {
      return !isSameCluster && roundTripMs <= interClusterMs
    }

    return isSameCluster && roundTripMs <= 2 * clusterDiameterMs
  }

  /**
   * Returns a member whose expected score is clearly higher than that of the given near neighbour.
   */
  findBetterThan(neighbour: Neighbour, nowMs: number): Candidate | undefined {
    // Besides the distance, a round trip includes the delay of each peer's local network. To
    // estimate that delay, we subtract the distance from each neighbour's round-trip time, and take
    // the lowest result.
    const localDelayMs = Math.min(
      ...this.#slots.joined.map(
        ({ member, roundTripMs = SCORE_ROUND_TRIP_MS }) => roundTripMs - this.#distanceMs(member),
      ),
    )

    // We have no experience with a candidate, so we assume that it delivers every message.
    const reliability = 1
    const expectedScore = ({ member }: Candidate) => {
      const expectedMs = Math.max(0, localDelayMs) + this.#distanceMs(member)
      const uptimeMs = nowMs - member.joinedAtMs
      return computeScore(expectedMs, uptimeMs, reliability)
    }

    const available = this.#availableCandidates(this.#slots.home, 'near', nowMs, neighbour)
    const best = minBy(available, (candidate) => -expectedScore(candidate))
    const requiredScore = neighbour.score(nowMs) * (1 + REPLACEMENT_MARGIN)

    return best !== undefined && expectedScore(best) >= requiredScore ? best : undefined
  }

  /**
   * Returns the member entry for a peer that the neighbour `through` has introduced, or undefined
   * if `through` is not our neighbour. If the peer is not in our roster, we assume that it is in
   * the same network as the neighbour that introduced it. The per-network limit then keeps one
   * neighbour from filling all our slots with the peers that it introduces.
   */
  describeIntroduced(
    through: string | undefined,
    peer: string,
    nowMs: number,
  ): OverlayMember | undefined {
    const introducer = through === undefined ? undefined : this.#slots.occupants.get(through)
    if (introducer?.state !== 'joined') {
      return undefined
    }

    const known = this.#slots.home.members.find((member) => member.peer === peer)
    if (known !== undefined) {
      return known
    }

    // We know nothing else about the peer, so the remaining fields are defaults.
    return {
      peer,
      network: introducer.member.network,
      cell: 0, // An unknown location.
      joinedAtMs: nowMs,
      isForwarder: true,
      isReachable: false,
      isServer: false,
    }
  }

  /**
   * Picks an introduced peer, preferring those introduced by the neighbour with the highest score.
   */
  pickIntroduced(nowMs: number): Candidate | undefined {
    const bestFirst = this.#slots.joined.sort((a, b) => b.score(nowMs) - a.score(nowMs))

    for (const introducer of bestFirst) {
      const through = introducer.member.peer
      const available = (this.#introductions.get(introducer) ?? [])
        .flatMap((peer) => this.describeIntroduced(through, peer, nowMs) ?? [])
        .filter((member) => this.#isAvailable(member, nowMs))
      const member = pickOne(available, this.#config.random)
      if (member !== undefined) {
        return { member, role: 'leaf', through }
      }
    }

    return undefined
  }

  #availableCandidates(
    group: Group | undefined,
    slot: Slot,
    nowMs: number,
    replaced?: Neighbour,
  ): Candidate[] {
    if (group === undefined) {
      return []
    }

    const available: Candidate[] = []
    for (const member of group.members) {
      const role = this.#slots.roleIn(group, member.peer)
      const suitsSlot = slot === 'super' ? role === 'super' : role !== 'super'
      if (suitsSlot && this.#isAvailable(member, nowMs, replaced)) {
        available.push({ member, role })
      }
    }

    return available
  }

  /** Returns true if the member is not linked to us yet, and we may try it now. */
  #isAvailable(member: OverlayMember, nowMs: number, replaced?: Neighbour): boolean {
    const slots = this.#slots
    if (member.peer === slots.self.peer || slots.occupants.has(member.peer)) {
      return false
    }

    // A peer that forwards no messages for others is useful only where everyone links to everyone.
    if (!member.isForwarder && slots.shape !== 'complete') {
      return false
    }

    return nowMs >= this.#backoff.retryAtMs(member.peer) && slots.fits(member, replaced)
  }

  /**
   * We want `hubLinks` of our neighbours to be hubs. Returns the candidates that would count as
   * such, or none if we already have enough.
   */
  #neededHubs(available: readonly Candidate[]): Candidate[] {
    const { self, clusters } = this.#slots
    const isSuitableHub = (member: OverlayMember, role: Role, measuredMs?: number) => {
      if (clusters === undefined) {
        return role === 'hub'
      }

      return this.isClusterLink(self, member, measuredMs ?? this.#distanceMs(member))
    }

    const hubCount = this.#slots.count(({ member, role, roundTripMs }) =>
      isSuitableHub(member, role, roundTripMs),
    )
    if (hubCount >= this.#config.settings.hubLinks) {
      return []
    }

    const isFull = (member: OverlayMember) => member.placement?.loadPercent === 100
    return available.filter(({ member, role }) => !isFull(member) && isSuitableHub(member, role))
  }

  /**
   * Returns the nearest candidate. Each distance gets up to 1 ms of random noise, so that peers in
   * the same location do not all pick the same member.
   */
  #nearest(available: readonly Candidate[]): Candidate | undefined {
    return minBy(available, ({ member }) => this.#distanceMs(member) + this.#config.random())
  }

  /**
   * Estimates the round trip to a member, from coordinates if we both have them, or else from
   * locations.
   */
  #distanceMs({ cell, placement }: OverlayMember): number {
    const ownPlacement = this.#slots.self.placement
    if (ownPlacement !== undefined && placement !== undefined) {
      return estimateMs(ownPlacement.coordinate, placement.coordinate)
    }

    return distanceKm(this.#slots.self.cell, cell) / KM_PER_MS
  }
}
