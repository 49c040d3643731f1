// A user of private routes sends one packet in each *tick* of a few seconds. This schedule decides
// which *delivery hop*, the last peer of a route, each packet may go to.
//
// The schedule is a series of cycles. A cycle has the same number of *slots* for every hop, in
// random order, and each packet uses one slot. So a user sends equally many packets to all hops,
// whether or not it has messages.

import { shuffled } from '../../../core/base/containers/collections.ts'
import type { Random } from '../../../core/base/machine-interface.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { LAYER_HOPS_MAX, SLOTS_PER_HOP } from '../limits.ts'

/** The length of the longest possible cycle. After a long pause, we skip no more than this. */
const CYCLE_SLOTS_MAX = LAYER_HOPS_MAX * SLOTS_PER_HOP

export class DeliverySchedule {
  readonly #random: Random
  #slots: PeerId[] = []
  #lastTick: number | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /** Moves on to this tick, and returns the unused slots, each as the id of its hop. */
  advanceTo(tick: number, hops: readonly PeerId[]): readonly PeerId[] {
    const cycle = hops.flatMap((hop) => Array<PeerId>(SLOTS_PER_HOP).fill(hop))
    const slotsToSkip = this.#countSlotsToSkip(tick, cycle.length)

    this.#lastTick = tick
    this.#slots = this.#slots.filter((slot) => hops.includes(slot))
    this.#refill(cycle)

    for (let i = 0; i < slotsToSkip; i++) {
      this.#slots.shift()
      this.#refill(cycle)
    }

    return this.#slots
  }

  /** Uses up the hop's first slot among those that `advanceTo` has returned. */
  consumeSlot(hop: PeerId): void {
    const consumedIndex = this.#slots.indexOf(hop)
    this.#slots = this.#slots.filter((_, index) => index !== consumedIndex)
  }

  /**
   * The first cycle starts at a random position, and each missed tick uses up a slot, so that an
   * observer cannot tell when a user's cycles begin.
   */
  #countSlotsToSkip(tick: number, cycleLength: number): number {
    if (this.#lastTick === undefined) {
      return Math.floor(this.#random() * cycleLength)
    }

    const missedTicks = tick - this.#lastTick - 1
    return Math.min(missedTicks, CYCLE_SLOTS_MAX)
  }

  /** Appends the next cycle early, so that a message still finds a slot near the end of a cycle. */
  #refill(cycle: readonly PeerId[]): void {
    if (this.#slots.length < cycle.length) {
      this.#slots.push(...shuffled(cycle, this.#random))
    }
  }
}
