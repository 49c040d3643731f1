// The periodic upkeep of one peer's neighbours in a mesh. Every *round* refreshes their round-trip
// times, and from those our own estimated position (own-placement.ts). Some rounds also prune
// surplus neighbours, replace the worst of those that were picked for low latency (the *near*
// links), or *rotate* one that was picked at random, which exchanges it for a new random peer.
//
// The topology machine (machine.ts) runs the rounds, and opens and closes the links.

import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { Candidates } from './candidates.ts'
import { isClusterLink } from './hubs.ts'
import { type Candidate, minBy, type Occupant } from './occupant.ts'
import { OwnPlacement } from './own-placement.ts'
import { findSurplus } from './slot-rules.ts'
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
  prune(neighbour: Occupant): void
  /** Links to the candidate, and prunes the neighbour once the candidate has accepted. */
  replace(neighbour: Occupant, candidate: Candidate): void
  /** Looks for a random peer to replace the neighbour. */
  rotate(neighbour: Occupant): void
}

export class Rounds {
  readonly #config: TopologyConfig
  /** Our view of the mesh: its shape, our neighbours, and the members of our home room. */
  readonly #slots: Slots
  readonly #candidates: Candidates
  readonly #actions: Actions
  readonly #placement: OwnPlacement
  #nextRoundAtMs = NEVER
  #optimiseAtMs = NEVER
  #rotateAtMs = NEVER
  /** The near neighbour for which the last optimisation found a better replacement. */
  #outscored: Occupant | undefined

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

    for (const neighbour of this.#slots.neighbours) {
      neighbour.recordRoundTrip(this.#config.getRoundTripMs?.(neighbour.member.peer))
    }

    if (!isEdgeOffline) {
      for (const effect of this.#placement.update()) {
        this.#actions.emit(effect)
      }
    }

    if (nowMs >= this.#optimiseAtMs) {
      this.#optimiseAtMs = nowMs + OPTIMISE_INTERVAL_MS
      this.#updateMemberEntries()
      this.#decayDeliveryScores()
      this.#pruneSurplus(nowMs)

      if (!isEdgeOffline) {
        this.#replaceWorstNearLink(nowMs)
      }
    }

    const isLinkedToEveryone = this.#slots.shape === 'complete'
    if (nowMs >= this.#rotateAtMs && !isLinkedToEveryone) {
      this.#rotateAtMs = nowMs + ROTATE_INTERVAL_MS
      this.#rotateOneLink(nowMs)
    }
  }

  #rotateOneLink(nowMs: number): void {
    const neighbour = this.#slots.neighbours.find((other) => mayRotate(other, nowMs))
    if (neighbour !== undefined) {
      this.#actions.rotate(neighbour)
    }
  }

  /** Gives each peer that we link to its latest entry from the member list. */
  #updateMemberEntries(): void {
    for (const member of this.#slots.home.members) {
      this.#slots.occupants.get(member.peer)?.updateMember(member)
    }
  }

  #decayDeliveryScores(): void {
    for (const neighbour of this.#slots.neighbours) {
      neighbour.decayDeliveries()
    }
  }

  #pruneSurplus(nowMs: number): void {
    let surplus = findSurplus(this.#slots, nowMs)
    while (surplus !== undefined) {
      this.#actions.prune(surplus)
      surplus = findSurplus(this.#slots, nowMs)
    }
  }

  /** Replaces the worst near neighbour once two optimisations in a row have found a better one. */
  #replaceWorstNearLink(nowMs: number): void {
    const candidates = this.#candidates
    const replaceable = this.#slots.neighbours.filter((other) => this.#isReplaceable(other))
    const worst = minBy(replaceable, (neighbour) => neighbour.score(nowMs))

    const outscoredLastTime = this.#outscored
    this.#outscored = undefined
    if (worst === undefined) {
      return
    }

    // A hub, which serves the peers near it, is preferred over a peer that merely scores higher.
    const better =
      candidates.findReplacementHub(worst, nowMs) ?? candidates.findBetterThan(worst, nowMs)
    if (better === undefined) {
      return
    }

    if (worst === outscoredLastTime) {
      this.#actions.replace(worst, better)
    } else {
      this.#outscored = worst
    }
  }

  /**
   * We never replace a link to a peer that does not forward messages. Nor do we replace one that
   * either end needs to hold its cluster of nearby peers together.
   */
  #isReplaceable({ slot, member, roundTripMs }: Occupant): boolean {
    if (slot !== 'near' || !member.isForwarder) {
      return false
    }

    const { self } = this.#slots
    const isNeededByUs = isClusterLink(this.#slots, { from: self, to: member }, roundTripMs)
    const isNeededByPeer = isClusterLink(this.#slots, { from: member, to: self }, roundTripMs)
    return !isNeededByUs && !isNeededByPeer
  }
}

/** We rotate only old random links that we asked for ourselves. */
function mayRotate(neighbour: Occupant, nowMs: number): boolean {
  const isOld = neighbour.timeInStateMs(nowMs) >= ROTATE_AGE_MS
  return neighbour.slot === 'random' && neighbour.isOpenedByUs && isOld
}
