// Detects an edge that lies to the members of an agreement. For each decision, the edge signs an
// *offer*, which names the proposal to vote on. An honest edge offers the same proposal to all
// members, so two different offers with its signature prove that it misbehaves. The member machine
// (machine.ts) records the recent offers here, and compares them with those that other members got.

import type { Certificate } from '../types.ts'

export class EdgeOffers {
  /** The offer for the decision in progress. */
  current: Certificate | undefined
  #previous: Certificate | undefined
  #lastShared: Certificate | undefined

  /**
   * Returns the offer that we already hold for the same decision and round, if it is for another
   * proposal. Remembers the first offer for the decision in progress.
   */
  compare(offer: Certificate, currentNumber: number): Certificate | undefined {
    const known = [this.current, this.#previous].find(
      (earlier) => earlier?.number === offer.number && earlier.round === offer.round,
    )

    if (known !== undefined) {
      return known.vertex.id === offer.vertex.id ? undefined : known
    }

    // The edge leads only round 0. An offer for another round must not overwrite the offer that we
    // hold as evidence against the edge.
    if (offer.round === 0 && offer.number === currentNumber) {
      this.current = offer
    }

    return undefined
  }

  /** Returns the current offer, but only once, so that it is gossiped only once. */
  takeUnshared(): Certificate | undefined {
    if (this.current === undefined || this.current === this.#lastShared) {
      return undefined
    }

    this.#lastShared = this.current
    return this.current
  }

  /** Moves on to the next decision. */
  advance(): void {
    this.#previous = this.current
    this.current = undefined
  }
}
