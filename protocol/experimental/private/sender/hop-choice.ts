// Chooses the entry hop and the delivery hop for a user of private routes, on behalf of the sender
// machine (machine.ts). The user keeps both for as long as they work, because every change is
// another chance of picking a hostile hop.
//
// *Hops* are the peers that forward private messages. The edge's directory lists each hop in one
// *layer*: entry, middle or delivery. A route passes through one hop of each, in that order. The
// *ranking* is this user's own order of preference among hops.

import { shuffled } from '../../../core/base/containers/collections.ts'
import type { Random } from '../../../core/base/machine-interface.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { type Hop, hopsIn, UNKNOWN_ASN } from '../directory.ts'
import { LAYER_HOPS_MIN } from '../limits.ts'

export type RouteEnd = 'entry' | 'delivery'

export interface ChoicePorts {
  readonly self: PeerId
  readonly random: Random
  /**
   * If this list is not empty, the entry hop must be on it. These hops are also preferred as
   * delivery hops.
   */
  readonly trusted: readonly PeerId[]
  /** The `ranking` saved from an earlier session. */
  readonly ranking: readonly PeerId[]
}

/** This many of the best-ranked hops stay in the ranking even if they leave the directory. */
const RANKS_KEPT = 64

export class HopChoice {
  readonly #ports: ChoicePorts
  #ranking: readonly PeerId[]
  /** Avoided hops, each with the tick at which it may be used again. */
  readonly #avoidedUntilTick = new Map<PeerId, number>()

  constructor(ports: ChoicePorts) {
    this.#ports = ports
    this.#ranking = ports.ranking
  }

  /** The hops in use, followed by the others in the order in which this user discovered them. */
  get ranking(): readonly PeerId[] {
    return this.#ranking
  }

  /** Adds newly listed hops to the ranking, and stops avoiding those whose time is up. */
  update(hops: readonly Hop[], tick: number): void {
    for (const [hop, untilTick] of this.#avoidedUntilTick) {
      if (untilTick <= tick) {
        this.#avoidedUntilTick.delete(hop)
      }
    }

    // Rank only the hops of layers that have reached their minimum size. Without this rule, the
    // first hop of a new network would top everyone's ranking and attract all users.
    const rankable = hops.filter(({ layer }) => hopsIn(hops, layer).length >= LAYER_HOPS_MIN)
    const unranked = rankable.map(({ id }) => id).filter((id) => !this.#ranking.includes(id))
    if (unranked.length === 0) {
      return
    }

    const listed = hops.map(({ id }) => id)
    const retained = this.#ranking.filter((id, rank) => rank < RANKS_KEPT || listed.includes(id))
    this.#ranking = [...retained, ...shuffled(unranked, this.#ports.random)]
  }

  avoid(hop: PeerId, untilTick: number): void {
    this.#avoidedUntilTick.set(hop, untilTick)
  }

  isAvoided(hop: PeerId): boolean {
    return this.#avoidedUntilTick.has(hop)
  }

  /** Chooses the hop for one end of the route. `other` is the hop at the other end. */
  choose(end: RouteEnd, hops: readonly Hop[], other: Hop | undefined): Hop | undefined {
    const allowed = this.#findAllowed(end, hops, other)
    const [best] = allowed.sort(this.#bestFirst(other))

    // Moving the hop to the top makes us choose it again, also after a reload.
    if (best !== undefined && this.#ranking.includes(best.id)) {
      this.#ranking = [best.id, ...this.#ranking.filter((id) => id !== best.id)]
    }

    return best
  }

  #findAllowed(end: RouteEnd, hops: readonly Hop[], other: Hop | undefined): Hop[] {
    const { self, trusted } = this.#ports
    const candidates = hopsIn(hops, end).filter(({ id }) => id !== self)

    if (end === 'entry' && trusted.length > 0) {
      return candidates.filter(({ id }) => trusted.includes(id))
    }

    // The two ends must be in different autonomous systems, as far as we can tell.
    return candidates.filter(({ asn }) => asn === UNKNOWN_ASN || asn !== other?.asn)
  }

  /** Returns a comparator that sorts the hop with the lowest cost first. */
  #bestFirst(other: Hop | undefined): (a: Hop, b: Hop) => number {
    const { trusted } = this.#ports

    // Each criterion gives a hop a cost. A later one matters only if the earlier ones are tied.
    const criteria: ((hop: Hop) => number)[] = [
      // Prefer a hop that we are not avoiding, or else the one that we may use again soonest.
      ({ id }) => this.#avoidedUntilTick.get(id) ?? 0,
      // Prefer a trusted hop, and then one in another country than the hop at the other end.
      ({ id }) => (trusted.includes(id) ? 0 : 1),
      ({ country }) => (country !== '' && country === other?.country ? 1 : 0),
      // Prefer a hop that is in the ranking, and then the one that is highest in it.
      ({ id }) => (this.#ranking.includes(id) ? 0 : 1),
      ({ id }) => this.#ranking.indexOf(id),
    ]

    return (a, b) => {
      const decidingCost = criteria.find((cost) => cost(a) !== cost(b))
      return decidingCost === undefined ? 0 : decidingCost(a) - decidingCost(b)
    }
  }
}
