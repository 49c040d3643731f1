// A hop of private routes collects all packets (*cells*) that users have sent in the same *tick* of
// time into a *batch*. It passes them on together, so that nobody can follow one by its timing.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import type { BoxContent } from '../crypto/boxes.ts'

export interface Batch {
  /** The tick in which the users sent these cells. */
  readonly sentTick: number
  /** How many cells each peer has sent us. */
  readonly cellCounts: Map<PeerId, number>
  /** The first bytes of the encrypted part of each cell, by which we detect replays. */
  readonly boxPrefixes: Set<string>
  /** The entry hops that have finished sending us their cells. */
  readonly finishedEntryHops: Set<PeerId>
  /** What the cells ask us to do. */
  readonly contents: BoxContent[]
}

export class Batches {
  readonly #delayTicks: number
  readonly #bySentTick = new Map<number, Batch>()

  /** `delayTicks` is the time from a user sending a cell to this hop passing it on. */
  constructor(delayTicks: number) {
    this.#delayTicks = delayTicks
  }

  find(sentTick: number): Batch | undefined {
    return this.#bySentTick.get(sentTick)
  }

  /**
   * Returns the batch for a cell that arrives now, or undefined if it is too late or too early. We
   * expect the cells that are due in our next tick, but a sender's clock may be one tick ahead.
   */
  openIfTimely(sentTick: number, currentTick: number): Batch | undefined {
    const dueInTicks = sentTick + this.#delayTicks - currentTick
    if (dueInTicks !== 1 && dueInTicks !== 2) {
      return undefined
    }

    const batch = this.find(sentTick) ?? createBatch(sentTick)
    this.#bySentTick.set(sentTick, batch)
    return batch
  }

  /** Removes and returns the batch that is due, which may be empty. Overdue ones are discarded. */
  takeDue(currentTick: number): Batch {
    const dueSentTick = currentTick - this.#delayTicks
    const batch = this.find(dueSentTick) ?? createBatch(dueSentTick)

    for (const sentTick of this.#bySentTick.keys()) {
      if (sentTick <= dueSentTick) {
        this.#bySentTick.delete(sentTick)
      }
    }

    return batch
  }
}

function createBatch(sentTick: number): Batch {
  return {
    sentTick,
    cellCounts: new Map(),
    boxPrefixes: new Set(),
    finishedEntryHops: new Set(),
    contents: [],
  }
}
