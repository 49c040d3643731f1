// Caches the batches that were read last. An owner gets its envelopes in order, so the next one is
// usually in the same batch. There are four, one for each priority.

import { PRIORITIES } from '../../protocol/core/priority-queue.ts'
import type { EnvelopeBatch } from './envelope-batch.ts'

export class BatchCache {
  readonly #batches = new Map<number, EnvelopeBatch>()

  get(place: number): EnvelopeBatch | undefined {
    const batch = this.#batches.get(place)
    if (batch !== undefined) this.keep(place, batch)
    return batch
  }

  /** A batch of one envelope is not cached. */
  keep(place: number, batch: EnvelopeBatch): void {
    this.#batches.delete(place)
    if (batch.heads.length < 2) return
    this.#batches.set(place, batch)
    for (const oldest of this.#batches.keys()) {
      if (this.#batches.size <= PRIORITIES.length) break
      this.#batches.delete(oldest)
    }
  }
}
