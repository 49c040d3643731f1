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

export const ROUND_MS = 30_000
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
  /** When the next round is due. */
  wakeAtMs = NEVER
  /**
   * The random neighbour that is due for rotation. The machine looks for its replacement, and
   * clears this field.
   */
  rotating: Neighbour | undefined
  readonly #config: TopologyConfig
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #actions: Actions
  readonly #placement: OwnPlacement
  #optimiseAtMs = NEVER
  #rotateAtMs = NEVER
  /** The near neighbour for which the last optimisation found a better replacement. */
  #outscored: Neighbour | undefined

  constructor(config: TopologyConfig, slots: Slots, candidates: Candidates, actions: Actions) {
    this.#config = config
    this.#slots = slots
    this.#candidates = candidates
    this.#actions = actions
    this.#placement = new OwnPlacement(config, slots)
  }

  /**
   * Schedules the first rounds. They are brought forward by a random time, so that peers that
   * joined together do not all act at the same moment.
   */
  start(nowMs: number): void {
    const startMs = nowMs - (this.#config.random() * ROUND_MS) / 2
    this.wakeAtMs = startMs + ROUND_MS
    this.#optimiseAtMs = startMs + OPTIMISE_INTERVAL_MS
    this.#rotateAtMs = startMs + ROTATE_INTERVAL_MS
  }

  run(nowMs: number): void {
    this.wakeAtMs = nowMs + ROUND_MS

    for (const neighbour of this.#slots.joined) {
      neighbour.roundTripMs =
        this.#config.getRoundTripMs?.(neighbour.member.peer) ?? neighbour.roundTripMs
    }

    if (!this.#candidates.isEdgeOffline) {
      for (const effect of this.#placement.update()) {
        this.#actions.emit(effect)
      }
    }

    if (nowMs >= this.#optimiseAtMs) {
      this.#optimiseAtMs = nowMs + OPTIMISE_INTERVAL_MS
      this.#optimise(nowMs)
    }

    if (nowMs >= this.#rotateAtMs && this.#slots.shape !== 'complete') {
      this.#rotateAtMs = nowMs + ROTATE_INTERVAL_MS

      // We rotate only links that we initiated (`isChosen`).
      this.rotating = this.#slots.joined.find(
        ({ slot, isChosen, sinceMs }) =>
          slot === 'random' && isChosen && nowMs - sinceMs >= ROTATE_AGE_MS,
      )
    }
  }

  /** Prunes the neighbours that exceed a limit, and looks for a closer one. */
  #optimise(nowMs: number): void {
    const slots = this.#slots

    // Bring each neighbour's roster entry up to date.
    for (const member of slots.home.members) {
      const neighbour = slots.occupants.get(member.peer)
      if (neighbour !== undefined) {
        neighbour.member = member
      }
    }

    // Give past deliveries less weight, so that a long good record cannot hide recent failures.
    for (const neighbour of slots.joined) {
      neighbour.decay()
    }

    let surplus = slots.findSurplus(nowMs)
    while (surplus !== undefined) {
      this.#actions.prune(surplus)
      surplus = slots.findSurplus(nowMs)
    }

    if (!this.#candidates.isEdgeOffline) {
      this.#replaceWorstNearLink(nowMs)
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
