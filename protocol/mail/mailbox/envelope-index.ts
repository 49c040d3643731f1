// A mailbox's in-memory index of its envelopes: by id, and by priority in the order of arrival
// (`seq`). An entry holds only metadata, so 10,000 envelopes take 2 MB.

import { firstIndex } from '../../core/base/containers/collections.ts'
import type { Priority } from '../../core/base/containers/priority-queue.ts'
import { toMapKey } from '../../core/base/formats/encoding.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import { Usage } from './put-limits.ts'
import type { EnvelopeEntry } from './types.ts'

export class EnvelopeIndex {
  readonly usage = new Usage()
  readonly #byId = new Map<string, EnvelopeEntry>()
  readonly #queues: Readonly<Record<Priority, EnvelopeEntry[]>> = {
    critical: [],
    high: [],
    normal: [],
    low: [],
  }
  /** The cached earliest expiry time. Undefined when it has to be recomputed. */
  #nextExpiryMs: number | undefined = Number.POSITIVE_INFINITY

  /** The envelope's `seq` must be higher than any other in the index. */
  add(entry: EnvelopeEntry): void {
    this.#byId.set(toMapKey(entry.id), entry)
    this.#queues[entry.priority].push(entry)
    this.usage.add(entry)

    if (this.#nextExpiryMs !== undefined) {
      this.#nextExpiryMs = Math.min(this.#nextExpiryMs, entry.expiresAtMs)
    }
  }

  remove(entry: EnvelopeEntry): void {
    this.#byId.delete(toMapKey(entry.id))
    const queue = this.#queues[entry.priority]
    queue.splice(indexAfter(queue, entry.seq - 1), 1)
    this.usage.remove(entry)

    if (entry.expiresAtMs === this.#nextExpiryMs) {
      this.#nextExpiryMs = undefined
    }
  }

  get(id: Uint8Array): EnvelopeEntry | undefined {
    return id.length === ENVELOPE_ID_BYTES ? this.#byId.get(toMapKey(id)) : undefined
  }

  count(priority: Priority): number {
    return this.#queues[priority].length
  }

  /** Returns the first envelope of a priority with a `seq` above `afterSeq`. */
  first(priority: Priority, afterSeq: number): EnvelopeEntry | undefined {
    const queue = this.#queues[priority]
    return queue[indexAfter(queue, afterSeq)]
  }

  /** When the next envelope expires. Infinity if the index is empty. */
  get nextExpiryMs(): number {
    if (this.#nextExpiryMs === undefined) {
      this.#nextExpiryMs = Number.POSITIVE_INFINITY
      for (const { expiresAtMs } of this) {
        this.#nextExpiryMs = Math.min(this.#nextExpiryMs, expiresAtMs)
      }
    }

    return this.#nextExpiryMs
  }

  expiredBy(nowMs: number): readonly EnvelopeEntry[] {
    if (this.nextExpiryMs > nowMs) {
      return []
    }

    return [...this].filter(({ expiresAtMs }) => expiresAtMs <= nowMs)
  }

  [Symbol.iterator](): Iterator<EnvelopeEntry> {
    return this.#byId.values()
  }
}

/** Returns the position of the first envelope with a higher `seq`. */
function indexAfter(queue: readonly EnvelopeEntry[], seq: number): number {
  return firstIndex(queue.length, (index) => (queue[index] as EnvelopeEntry).seq > seq)
}
