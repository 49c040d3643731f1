// What we know about the peer in one of our slots. The topology machine uses its score to decide
// which neighbour to drop first.

import { HOUR_MS, NEVER } from '../../../core/base/units.ts'
import type { Coordinate } from '../frames.ts'
import { GRAFT_WAIT_MS, SCORE_ROUND_TRIP_MS } from '../limits.ts'
import type { Conduct, OverlayMember, Role, Slot } from './types.ts'

/** The weights of latency, age and delivery ratio in a neighbour's score. */
const ROUND_TRIP_POINTS = 50
const AGE_POINTS = 30
const DELIVERY_POINTS = 20
/** A peer of this age or older gets the maximum age score. */
const SCORE_AGE_MS = HOUR_MS
/** How long a candidate's link may take to open, including its wait for space in the pool. */
const CONNECTING_MS_MAX = 30_000
/** A neighbour is failing while it delivers less than this fraction of what it advertises. */
const DELIVERY_RATIO_MIN = 0.5
/** A neighbour is replaced after it has been failing for this long. */
export const FAILING_MS_MAX = 30_000
/** Number of forged messages after which a neighbour is dropped. */
const FORGED_MAX = 3

export interface Candidate {
  readonly member: OverlayMember
  readonly role: Role
  /** The neighbour that introduced this candidate. */
  readonly introducer?: string | undefined
}

/** Why there is a link to a neighbour. */
export interface LinkPurpose {
  /** Low latency, random connectivity, or reaching a supernode. */
  readonly slot: Slot
  /** True if we asked for the link, and false if the peer did. */
  readonly isOpenedByUs: boolean
  /** The peer to prune once this one is linked. */
  readonly replaces?: string | undefined
}

/** machine.ts describes the states. */
type State = 'grafting' | 'connecting' | 'linked'

export class Occupant {
  readonly role: Role
  readonly slot: Slot
  readonly isOpenedByUs: boolean
  readonly replaces: string | undefined
  #member: OverlayMember
  #state: State = 'grafting'
  #stateSinceMs: number
  #roundTripMs: number | undefined
  #coordinate: Coordinate | undefined
  #advertised = 0
  #delivered = 0
  #forged = 0
  #failingSinceMs: number | undefined

  constructor({ member, role }: Candidate, purpose: LinkPurpose, nowMs: number) {
    this.#member = member
    this.role = role
    this.slot = purpose.slot
    this.isOpenedByUs = purpose.isOpenedByUs
    this.replaces = purpose.replaces
    this.#stateSinceMs = nowMs
  }

  get member(): OverlayMember {
    return this.#member
  }

  get state(): State {
    return this.#state
  }

  get roundTripMs(): number | undefined {
    return this.#roundTripMs
  }

  /** The neighbour's position in a space in which distances predict round-trip times. */
  get coordinate(): Coordinate | undefined {
    return this.#coordinate
  }

  /** When we give up on the peer, unless it connects, answers or resumes delivering. */
  get deadlineMs(): number {
    if (this.#state === 'linked') {
      return this.#failingSinceMs === undefined ? NEVER : this.#failingSinceMs + FAILING_MS_MAX
    }

    return this.#stateSinceMs + (this.#state === 'grafting' ? GRAFT_WAIT_MS : CONNECTING_MS_MAX)
  }

  get hasForged(): boolean {
    return this.#forged > 0
  }

  get isFailing(): boolean {
    return this.#failingSinceMs !== undefined
  }

  get hasForgedTooOften(): boolean {
    return this.#forged >= FORGED_MAX
  }

  get #deliveryRatio(): number {
    return this.#advertised === 0 ? 1 : this.#delivered / this.#advertised
  }

  timeInStateMs(nowMs: number): number {
    return nowMs - this.#stateSinceMs
  }

  enterState(state: 'connecting' | 'linked', nowMs: number): void {
    this.#state = state
    this.#stateSinceMs = nowMs
  }

  updateMember(member: OverlayMember): void {
    this.#member = member
  }

  /** Without a new measurement, the previous one stays. */
  recordRoundTrip(roundTripMs: number | undefined): void {
    this.#roundTripMs = roundTripMs ?? this.#roundTripMs
  }

  recordCoordinate(coordinate: Coordinate): void {
    this.#coordinate = coordinate
  }

  recordConduct(conduct: Conduct, nowMs: number): void {
    if (conduct === 'forged') {
      this.#forged++
      return
    }

    this.#advertised++
    if (conduct === 'delivered') {
      this.#delivered++
    }

    // A single miss proves nothing, because honest peers lose messages too.
    const missed = this.#advertised - this.#delivered
    const isFailing = missed > 1 && this.#deliveryRatio < DELIVERY_RATIO_MIN
    this.#failingSinceMs = isFailing ? (this.#failingSinceMs ?? nowMs) : undefined
  }

  /** Halves the weight of past deliveries, so that a good record cannot hide recent failures. */
  decayDeliveries(): void {
    this.#advertised /= 2
    this.#delivered /= 2
  }

  score(nowMs: number): number {
    const roundTripMs = this.#roundTripMs ?? SCORE_ROUND_TRIP_MS
    return computeScore(roundTripMs, nowMs - this.#member.joinedAtMs, this.#deliveryRatio)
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
