// Picks the peers that could become neighbours. Candidates come from this peer's home group and
// from a second group that it joins temporarily. While the edge is unreachable, they come from the
// introductions of existing neighbours.

import { pickOne } from '../../core/base/random.ts'
import { distanceKm } from '../../core/room/origin.ts'
import { Backoff } from '../backoff.ts'
import { SCORE_ROUND_TRIP_MS } from '../limits.ts'
import { estimateMs, KM_PER_MS } from './coordinates.ts'
import { type Candidate, lowest, type Neighbour, scoreOf } from './neighbour.ts'
import type { Group, Slots } from './slots.ts'
import type { Member, Slot, TopologyConfig } from './types.ts'

/**
 * A neighbour that was chosen for low latency is replaced if another peer's score is higher by this
 * fraction in two consecutive rounds.
 */
const BETTER_BY = 0.2

export class Candidates {
  readonly backoff = new Backoff()
  temporary: Group | undefined
  isEdgeOffline = false
  readonly #config: TopologyConfig
  readonly #slots: Slots
  /** For each neighbour, the peers that it has introduced to us. */
  readonly introductions = new Map<string, readonly string[]>()

  constructor(config: TopologyConfig, slots: Slots) {
    this.#config = config
    this.#slots = slots
  }

  /**
   * Picks a candidate for a slot. A `near` slot gets the closest member of the home group, and a
   * `random` slot preferably gets a member of the temporary group. The first supernode is picked
   * like a `near` neighbour, and further supernodes like `random` ones.
   */
  pick(slot: Slot, nowMs: number, leaving?: Neighbour): Candidate | undefined {
    if (this.isEdgeOffline) {
      return slot === 'super' ? undefined : this.#introduced(nowMs)
    }

    const { random } = this.#config
    const from = (group: Group | undefined) => this.#free(group, slot, nowMs, leaving)

    if (this.isNear(slot)) {
      const free = from(this.#slots.home)
      return this.#nearest(this.#missingHubs(free)) ?? this.#nearest(free)
    }

    return pickOne(from(this.temporary), random) ?? pickOne(from(this.#slots.home), random)
  }

  isNear(slot: Slot): boolean {
    if (slot !== 'super') {
      return slot === 'near'
    }

    return this.#slots.count((other) => other.slot === 'super' && other.isChosen) === 0
  }

  /**
   * Returns a hub that should replace the given near neighbour. Clusters and their hubs change over
   * time, so links have to follow them.
   */
  hubInsteadOf(neighbour: Neighbour, nowMs: number): Candidate | undefined {
    if (this.#slots.cluster === undefined) {
      return undefined
    }

    return this.#nearest(this.#missingHubs(this.#free(this.#slots.home, 'near', nowMs, neighbour)))
  }

  /**
   * Returns true for the links that hold clusters together: from a member to a hub of its own
   * cluster, and from a hub to the hubs of nearby clusters. A measured round trip may be twice the
   * diameter because estimates are inexact. Beyond that, the coordinate was wrong or a lie.
   */
  isClusterLink(from: Member, to: Member, roundTripMs: number | undefined): boolean {
    const slots = this.#slots
    const { interClusterMs, clusterDiameterMs } = this.#config.settings
    const own = slots.clusters?.get(from.peer)
    if (
      own === undefined ||
      roundTripMs === undefined ||
      slots.roleIn(slots.home, to.peer) !== 'hub'
    ) {
      return false
    }

    const isInside = own === slots.clusters?.get(to.peer)
    if (slots.roleIn(slots.home, from.peer) === 'hub') {
      return !isInside && roundTripMs <= interClusterMs
    }

    return isInside && roundTripMs <= 2 * clusterDiameterMs
  }

  /**
   * Returns a member whose expected score is clearly higher than that of the given near neighbour.
   */
  betterThan(neighbour: Neighbour, nowMs: number): Candidate | undefined {
    // Besides the distance, a round trip includes the delay of each peer's local network. To
    // estimate that delay, we subtract the distance from each neighbour's round-trip time, and take
    // the lowest result.
    const accessMs = Math.min(
      ...this.#slots.joined.map(
        ({ member, roundTripMs = SCORE_ROUND_TRIP_MS }) => roundTripMs - this.#distanceMs(member),
      ),
    )

    const expected = ({ member }: Candidate) =>
      scoreOf(Math.max(0, accessMs) + this.#distanceMs(member), nowMs - member.joinedAtMs, 1)
    const best = lowest(
      this.#free(this.#slots.home, 'near', nowMs, neighbour),
      (each) => -expected(each),
    )
    const needed = neighbour.score(nowMs) * (1 + BETTER_BY)

    return best !== undefined && expected(best) >= needed ? best : undefined
  }

  /**
   * If an introduced peer is not in our roster, we assume that it is in the same network as the
   * neighbour that introduced it. The per-network limit then keeps one neighbour from filling all
   * our slots with the peers that it introduces.
   */
  introducedBy(through: string | undefined, peer: string, nowMs: number): Member | undefined {
    const introducer = through === undefined ? undefined : this.#slots.taken.get(through)
    if (introducer?.state !== 'joined') {
      return undefined
    }

    const unknown = {
      cell: 0,
      joinedAtMs: nowMs,
      isRelayPeer: true,
      isReachable: false,
      isServer: false,
    }

    const known = this.#slots.home.members.find((member) => member.peer === peer)
    return known ?? { peer, network: introducer.member.network, ...unknown }
  }

  /**
   * Picks an introduced peer, preferring those introduced by the neighbour with the highest score.
   */
  #introduced(nowMs: number): Candidate | undefined {
    const score = (neighbour: Neighbour) => neighbour.score(nowMs)
    for (const { member: introducer } of this.#slots.joined.sort((a, b) => score(b) - score(a))) {
      const through = introducer.peer
      const free = (this.introductions.get(through) ?? [])
        .map((peer) => this.introducedBy(through, peer, nowMs) as Member)
        .filter((member) => this.#isFree(member, nowMs))
      const member = pickOne(free, this.#config.random)
      if (member !== undefined) {
        return { member, role: 'leaf', through }
      }
    }

    return undefined
  }

  #free(group: Group | undefined, slot: Slot, nowMs: number, leaving?: Neighbour): Candidate[] {
    const free: Candidate[] = []
    for (const member of group?.members ?? []) {
      const role = this.#slots.roleIn(group as Group, member.peer)
      if ((role === 'super') === (slot === 'super') && this.#isFree(member, nowMs, leaving)) {
        free.push({ member, role })
      }
    }

    return free
  }

  #isFree(member: Member, nowMs: number, leaving?: Neighbour): boolean {
    const slots = this.#slots
    if (member.peer === slots.self.peer || slots.taken.has(member.peer)) {
      return false
    }

    if (!member.isRelayPeer && slots.shape !== 'complete') {
      return false
    }

    return nowMs >= this.backoff.retryAtMs(member.peer) && slots.fits(member, leaving)
  }

  /**
   * Returns the candidates that would give this peer one of its `hubLinks`, or none if it has them
   * all.
   */
  #missingHubs(free: readonly Candidate[]): Candidate[] {
    const { self, clusters } = this.#slots
    const isWanted = ({ member, role }: Candidate, roundTripMs = this.#distanceMs(member)) =>
      clusters === undefined ? role === 'hub' : this.isClusterLink(self, member, roundTripMs)
    if (
      this.#slots.count((other) => isWanted(other, other.roundTripMs)) >=
      this.#config.settings.hubLinks
    ) {
      return []
    }

    return free.filter((each) => each.member.placement?.loadPercent !== 100 && isWanted(each))
  }

  /**
   * Adds up to 1 ms of random noise, so that peers in the same location do not all pick the same
   * member.
   */
  #nearest(free: readonly Candidate[]): Candidate | undefined {
    return lowest(free, ({ member }) => this.#distanceMs(member) + this.#config.random())
  }

  #distanceMs({ cell, placement }: Member): number {
    const own = this.#slots.self.placement
    if (own !== undefined && placement !== undefined) {
      return estimateMs(own.coordinate, placement.coordinate)
    }

    return distanceKm(this.#slots.self.cell, cell) / KM_PER_MS
  }
}
