// The periodic upkeep of one peer's neighbours in an overlay. A *round* refreshes their round-trip
// times. Some rounds also prune surplus neighbours, replace the worst of those that were chosen for
// low latency (the *near* links), or rotate one of those that were chosen at random. The topology
// machine (machine.ts) runs the rounds, and opens and closes the links.

import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { Candidates } from './candidates.ts'
import { type Candidate, minBy, type Neighbour } from './neighbour.ts'
import { OwnPlacement } from './own-placement.ts'
import type { Slots } from './slots.ts'
import type { TopologyConfig, TopologyEffect } from './types.ts'

const ROUND_MS = 30_000
/** How often a peer prunes surplus neighbours and looks for a better near neighbour. */
const OPTIMISE_INTERVAL_MS = MINUTE_MS
/** How often a peer replaces one random link that is older than `ROTATE_AGE_MS`. */
const ROTATE_INTERVAL_MS = 5 * MINUTE_MS
const ROTATE_AGE_MS = HOUR_MS

interface Actions {
  emit(effect: TopologyEffect): void
  prune(neighbour: Neighbour): void
  /** Links to the candidate, and prunes the neighbour once the candidate has accepted. */
  replace(neighbour: Neighbour, candidate: Candidate): void
}

export class Rounds {
  readonly #config: TopologyConfig
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #actions: Actions
  readonly #placement: OwnPlacement
  #nextRoundAtMs = NEVER
  #optimiseAtMs = NEVER
  #rotateAtMs = NEVER
  /** The near neighbour for which the last optimisation found a better replacement. */
  #outscored: Neighbour | undefined
  #rotating: Neighbour | undefined

  constructor(config: TopologyConfig, slots: Slots, candidates: Candidates, actions: Actions) {
    this.#config = config
    this.#slots = slots
    this.#candidates = candidates
    this.#actions = actions
    this.#placement = new OwnPlacement(config, slots)
  }

  get wakeAtMs(): number {
    return this.#nextRoundAtMs
  }

  /** The random neighbour that is due to be replaced, until `endRotation` is called. */
  get rotating(): Neighbour | undefined {
    return this.#rotating
  }

  endRotation(): void {
    this.#rotating = undefined
  }

  /**
   * Schedules the first rounds. They are brought forward by a random time, so that peers that
   * joined together do not all act at the same moment.
   */
  start(nowMs: number): void {
    const startMs = nowMs - (this.#config.random() * ROUND_MS) / 2
    this.#nextRoundAtMs = startMs + ROUND_MS
    this.#optimiseAtMs = startMs + OPTIMISE_INTERVAL_MS
    this.#rotateAtMs = startMs + ROTATE_INTERVAL_MS
  }

  /** Without the edge, a round skips the steps that need an up-to-date member list. */
  run({ isEdgeOffline }: { isEdgeOffline: boolean }, nowMs: number): void {
    this.#nextRoundAtMs = nowMs + ROUND_MS

    for (const neighbour of this.#slots.joined) {
      neighbour.recordRoundTrip(this.#config.getRoundTripMs?.(neighbour.member.peer))
    }

    if (!isEdgeOffline) {
      for (const effect of this.#placement.update()) {
        this.#actions.emit(effect)
      }
    }

    if (nowMs >= this.#optimiseAtMs) {
      this.#optimiseAtMs = nowMs + OPTIMISE_INTERVAL_MS
      this.#refreshNeighbours()
      this.#pruneSurplus(nowMs)

      if (!isEdgeOffline) {
        this.#replaceWorstNearLink(nowMs)
      }
    }

    if (nowMs >= this.#rotateAtMs && this.#slots.shape !== 'complete') {
      this.#rotateAtMs = nowMs + ROTATE_INTERVAL_MS
      this.#rotating = this.#slots.joined.find((neighbour) => mayRotate(neighbour, nowMs))
    }
  }

  #refreshNeighbours(): void {
    for (const member of this.#slots.home.members) {
      this.#slots.occupants.get(member.peer)?.updateMember(member)
    }

    for (const neighbour of this.#slots.joined) {
      neighbour.decayDeliveries()
    }
  }

  #pruneSurplus(nowMs: number): void {
    let surplus = this.#slots.findSurplus(nowMs)
    while (surplus !== undefined) {
      this.#actions.prune(surplus)
      surplus = this.#slots.findSurplus(nowMs)
    }
  }

  /** Replaces the worst near neighbour once two optimisations in a row have found a better one. */
  #replaceWorstNearLink(nowMs: number): void {
    const { self, joined } = this.#slots
    const candidates = this.#candidates

    // We never replace a link to a peer that does not forward messages. Nor do we replace one that
    // holds a cluster of nearby peers together, by leading to its hub or from one hub to another.
    const isReplaceable = ({ slot, member, roundTripMs }: Neighbour) =>
      slot === 'near' &&
      member.isForwarder &&
      !candidates.isClusterLink(self, member, roundTripMs) &&
      !candidates.isClusterLink(member, self, roundTripMs)
    const worst = minBy(joined.filter(isReplaceable), (neighbour) => neighbour.score(nowMs))

    const outscoredLastTime = this.#outscored
    this.#outscored = undefined
    if (worst === undefined) {
      return
    }

    const better =
      candidates.findHubToReplace(worst, nowMs) ?? candidates.findBetterThan(worst, nowMs)
    if (better === undefined) {
      return
    }

    if (worst === outscoredLastTime) {
      this.#actions.replace(worst, better)
    } else {
      this.#outscored = worst
    }
  }
}

/** We rotate only old random links that we asked for ourselves. */
function mayRotate(neighbour: Neighbour, nowMs: number): boolean {
  const isOld = neighbour.timeInStateMs(nowMs) >= ROTATE_AGE_MS
  return neighbour.slot === 'random' && neighbour.isChosen && isOld
}
