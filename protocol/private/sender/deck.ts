
import type { Random } from '../../core/base/machine-interface.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { SLOTS_PER_HOP, LAYER_HOPS_MAX } from '../limits.ts'
import { shuffled } from '../random.ts'

/**
 * Schedules which delivery hop each cell goes to. Each cycle has the same number of slots for every hop, in
 * random order, so a user sends equally many cells to all hops whether or not it has messages.
 */
export class DeliverySchedule {
  readonly #random: Random
  #slots: PeerId[] = []
  #tick: number | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Returns the slots that are still unused. The first cycle starts at a random position and each missed tick
   * consumes a slot, so that an observer cannot tell when a user's cycles begin.
   */
  slots(tick: number, hops: readonly PeerId[]): readonly PeerId[] {
    const cycle = hops.flatMap((hop) => Array<PeerId>(SLOTS_PER_HOP).fill(hop))
    const size = cycle.length
    const missed = this.#tick === undefined ? Math.floor(this.#random() * size) : tick - this.#tick - 1
    this.#tick = tick
    this.#slots = this.#slots.filter((slot) => hops.includes(slot))
    for (let left = Math.min(missed, LAYER_HOPS_MAX * SLOTS_PER_HOP); ; left--) {
      // Append the next cycle early, so that a message can still find a slot near the end of a cycle.
      if (this.#slots.length < size) this.#slots.push(...shuffled(cycle, this.#random))
      if (left <= 0) return this.#slots
      this.#slots.shift()
    }
  }

  take(hop: PeerId): void {
    this.#slots.splice(this.#slots.indexOf(hop), 1)
  }
}
