// Picks the peers that could become our neighbours in a mesh where each peer links to only a few
// others. The topology machine (machine.ts) then links to them.
//
// Candidates are the members of hidden rooms called *groups*. Nearby peers come from our home
// group. Random ones preferably come from another group, which connects us to the rest of the mesh.
//
// Each candidate is for one *slot*: `near` for low latency, `random` for connectivity, or `super`
// for a supernode, which serves the whole mesh. Among nearby peers we prefer a *hub*, a long-lived
// peer that serves those around it.

import type { Random } from '../../core/base/machine-interface.ts'
import { pickOne } from '../../core/base/random.ts'
import type { Backoff } from '../backoff.ts'
import { SCORE_ROUND_TRIP_MS } from '../limits.ts'
import { estimateMemberMs } from './coordinates.ts'
import type { Group } from './group.ts'
import { filterWantedHubs } from './hubs.ts'
import { type Candidate, computeScore, minBy, type Occupant } from './occupant.ts'
import { isSuitable } from './slot-rules.ts'
import type { Slots } from './slots.ts'
import type { OverlayMember, Slot } from './types.ts'

/** A candidate is clearly better than a neighbour if its score is higher by this fraction. */
const REPLACEMENT_MARGIN = 0.2

/** The slot to fill. */
export interface Vacancy {
  readonly slot: Slot
  /** The neighbour that would make way. It does not count against any limit. */
  readonly replaced?: Occupant | undefined
}

export class Candidates {
  readonly #slots: Slots
  /** Says when we may try each peer again after a failure. */
  readonly #backoff: Backoff
  readonly #random: Random

  constructor(slots: Slots, backoff: Backoff, random: Random) {
    this.#slots = slots
    this.#backoff = backoff
    this.#random = random
  }

  /** Picks the nearest hub if we want another one, and otherwise the nearest member. */
  pickNearest(vacancy: Vacancy, nowMs: number): Candidate | undefined {
    const available = this.#listAvailable(this.#slots.home, vacancy, nowMs)
    return this.#nearest(filterWantedHubs(this.#slots, available)) ?? this.#nearest(available)
  }

  /** Picks a random member of the other group, or of the home group if that yields none. */
  pickRandom(
    vacancy: Vacancy,
    otherGroup: Group | undefined,
    nowMs: number,
  ): Candidate | undefined {
    const pickFrom = (group: Group | undefined) =>
      pickOne(group ? this.#listAvailable(group, vacancy, nowMs) : [], this.#random)

    return pickFrom(otherGroup) ?? pickFrom(this.#slots.home)
  }

  /**
   * Returns a hub to take the place of a near neighbour. This applies only while we are in a
   * cluster of nearby peers, because its hubs change over time and our links have to follow them.
   */
  findReplacementHub(neighbour: Occupant, nowMs: number): Candidate | undefined {
    if (this.#slots.ownCluster === undefined) {
      return undefined
    }

    return this.#nearest(filterWantedHubs(this.#slots, this.#listReplacements(neighbour, nowMs)))
  }

  /**
   * Returns a member whose expected score is clearly higher than that of the given near neighbour.
   */
  findBetterThan(neighbour: Occupant, nowMs: number): Candidate | undefined {
    // Besides the distance, a round trip includes the delay of each peer's local network. To
    // estimate that delay, we subtract the distance from each neighbour's round-trip time, and take
    // the lowest result.
    const localDelayMs = Math.min(
      ...this.#slots.neighbours.map(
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

    const available = this.#listReplacements(neighbour, nowMs)
    const best = minBy(available, (candidate) => -expectedScore(candidate))
    const requiredScore = neighbour.score(nowMs) * (1 + REPLACEMENT_MARGIN)

    return best !== undefined && expectedScore(best) >= requiredScore ? best : undefined
  }

  /** Returns true if the member is not linked to us yet, and we may try it now. */
  isAvailable(member: OverlayMember, nowMs: number, replaced?: Occupant): boolean {
    const slots = this.#slots
    if (member.peer === slots.self.peer || slots.occupants.has(member.peer)) {
      return false
    }

    // A peer that forwards no messages for others is useful only where everyone links to everyone.
    if (!member.isForwarder && slots.shape !== 'complete') {
      return false
    }

    return nowMs >= this.#backoff.retryAtMs(member.peer) && isSuitable(slots, member, replaced)
  }

  #listReplacements(neighbour: Occupant, nowMs: number): Candidate[] {
    return this.#listAvailable(this.#slots.home, { slot: 'near', replaced: neighbour }, nowMs)
  }

  /** Supernodes fill only `super` slots, and no other peer fills those. */
  #listAvailable(group: Group, { slot, replaced }: Vacancy, nowMs: number): Candidate[] {
    const wantsSupernode = slot === 'super'
    const available: Candidate[] = []

    for (const member of group.members) {
      const role = this.#slots.roleIn(group, member.peer)
      const isSupernode = role === 'super'
      if (isSupernode === wantsSupernode && this.isAvailable(member, nowMs, replaced)) {
        available.push({ member, role })
      }
    }

    return available
  }

  /**
   * Returns the nearest candidate. Each distance gets up to 1 ms of random noise, so that peers in
   * the same location do not all pick the same member.
   */
  #nearest(available: readonly Candidate[]): Candidate | undefined {
    return minBy(available, ({ member }) => this.#distanceMs(member) + this.#random())
  }

  #distanceMs(member: OverlayMember): number {
    return estimateMemberMs(this.#slots.self, member)
  }
}
