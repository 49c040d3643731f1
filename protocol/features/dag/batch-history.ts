// Keeps the most recent decided batches, so that we can supply them to members who are behind.

import { type Batch, totalWeight } from './batch.ts'
import { HISTORY_BYTES_MAX, LIFETIME_CHECKPOINTS } from './limits.ts'

export class BatchHistory {
  #batches: Batch[] = []

  /** Oldest first. */
  get batches(): readonly Batch[] {
    return this.#batches
  }

  /** Adds the newest batch, and drops the oldest ones until the history is within its limits. */
  add(batch: Batch): void {
    this.#batches.push(batch)

    while (this.#batches.length > LIFETIME_CHECKPOINTS || this.#weigh() > HISTORY_BYTES_MAX) {
      this.#batches.shift()
    }
  }

  find(digest: string): Batch | undefined {
    return this.#batches.find((batch) => batch.digest === digest)
  }

  clear(): void {
    this.#batches = []
  }

  #weigh(): number {
    return totalWeight(this.#batches.flatMap(({ vertices }) => vertices))
  }
}
