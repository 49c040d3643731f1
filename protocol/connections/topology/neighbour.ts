// What we know about one neighbour in an *overlay*, a mesh where each peer links to a few others.
// The topology machine (machine.ts) uses the score to decide which neighbour to drop first.
//
// A peer becomes our neighbour in two steps: we connect to it, and it accepts our `graft` request.

import { HOUR_MS } from '../../core/base/units.ts'
import type { Coordinate } from '../frames.ts'
import { DELIVERY_RATIO_MIN, SCORE_ROUND_TRIP_MS } from '../limits.ts'
import type { OverlayMember, Role, Slot } from './types.ts'

/** The weights of latency, age and delivery ratio in a neighbour's score. */
const ROUND_TRIP_POINTS = 50
const AGE_POINTS = 30
const DELIVERY_POINTS = 20
/** A peer of this age or older gets the maximum age score. */
const SCORE_AGE_MS = HOUR_MS

export interface Candidate {
  readonly member: OverlayMember
  readonly role: Role
  /** The neighbour that introduced this candidate. */
  readonly through?: string | undefined
}

export class Neighbour {
  readonly role: Role
  /** The purpose of the link: low latency, random connectivity, or reaching a supernode. */
  readonly slot: Slot
  /** True if we initiated the link, and false if the peer did. */
  readonly isChosen: boolean
  /** The state is `grafting` while we wait for the answer to our `graft`. See `enterState`. */
  state: 'connecting' | 'grafting' | 'joined' = 'connecting'
  /** When the current state began. */
  sinceMs: number
  /** Set by `recordDelivery` while the neighbour delivers too few of the messages it advertises. */
  failingSinceMs: number | undefined

  // machine.ts updates the next fields as messages arrive. rounds.ts, which does the periodic
  // upkeep, refreshes the first two.
  member: OverlayMember
  roundTripMs: number | undefined
  /** The neighbour's position in a space in which distances predict round-trip times. */
  coordinate: Coordinate | undefined
  /**
   * The neighbour that this peer replaces. The old neighbour is pruned once this peer has accepted
   * our `graft`.
   */
  replaces: string | undefined
  /** The number of messages with a wrong signature that the neighbour has forwarded. */
  forgedMessages = 0

  #advertised = 0
  #delivered = 0

  constructor(
    { member, role }: Candidate,
    slot: Slot,
    { isChosen }: { isChosen: boolean },
    nowMs: number,
  ) {
    this.member = member
    this.role = role
    this.slot = slot
    this.isChosen = isChosen
    this.sinceMs = nowMs
  }

  enterState(state: 'grafting' | 'joined', nowMs: number): void {
    this.state = state
    this.sinceMs = nowMs
  }

  get deliveryRatio(): number {
    return this.#advertised === 0 ? 1 : this.#delivered / this.#advertised
  }

  /**
   * Records whether an advertised message was delivered. A single miss proves nothing, because
   * honest peers lose messages too.
   */
  recordDelivery(wasDelivered: boolean, nowMs: number): void {
    this.#advertised++

    if (wasDelivered) {
      this.#delivered++
    }

    const isFailing = this.#advertised > 1 && this.deliveryRatio < DELIVERY_RATIO_MIN
    this.failingSinceMs = isFailing ? (this.failingSinceMs ?? nowMs) : undefined
  }

  /**
   * Halves the weight of past deliveries, so that a long good record cannot hide recent failures.
   */
  decay(): void {
    this.#advertised /= 2
    this.#delivered /= 2
  }

  score(nowMs: number): number {
    const roundTripMs = this.roundTripMs ?? SCORE_ROUND_TRIP_MS
    return computeScore(roundTripMs, nowMs - this.member.joinedAtMs, this.deliveryRatio)
  }
}

/** Returns a score from 0 to 100. Nearby, long-lived and reliable peers score highest. */
export function computeScore(roundTripMs: number, ageMs: number, deliveryRatio: number): number {
  return (
    ROUND_TRIP_POINTS * (1 - Math.min(1, roundTripMs / SCORE_ROUND_TRIP_MS)) +
    AGE_POINTS * Math.min(1, Math.max(0, ageMs) / SCORE_AGE_MS) +
    DELIVERY_POINTS * deliveryRatio
  )
}

/** Returns the item with the lowest value, or undefined if there is no item. */
export function minBy<Item>(
  items: Iterable<Item>,
  value: (item: Item) => number,
): Item | undefined {
  let best: Item | undefined
  let min = Number.POSITIVE_INFINITY

  for (const item of items) {
    const itemValue = value(item)
    if (itemValue >= min) {
      continue
    }

    best = item
    min = itemValue
  }

  return best
}
