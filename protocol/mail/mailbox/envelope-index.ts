// The mailbox machine's in-memory index of its envelopes (stored messages), by id, and by priority
// in the order of their sequence numbers (`seq`). It holds only each envelope's metadata, which is
// called its *head*, and takes 2 MB for 10,000 envelopes.

import { firstIndex } from '../../core/base/binary-search.ts'
import { toMapKey } from '../../core/base/encoding.ts'
import type { Priority } from '../../core/base/priority-queue.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import { Usage } from './put-limits.ts'
import type { EnvelopeHead } from './types.ts'

export class EnvelopeIndex {
  readonly usage = new Usage()
  readonly #byId = new Map<string, EnvelopeHead>()
  readonly #queues: Readonly<Record<Priority, EnvelopeHead[]>> = {
    critical: [],
    high: [],
    normal: [],
    low: [],
  }
  /** The cached earliest expiry time. Undefined when it has to be recomputed. */
  #nextExpiryMs: number | undefined = Number.POSITIVE_INFINITY

  /** The envelope's `seq` must be higher than any other in the index. */
  add(head: EnvelopeHead): void {
    this.#byId.set(toMapKey(head.id), head)
    this.#queues[head.priority].push(head)
    this.usage.change(head, 1)

    if (this.#nextExpiryMs !== undefined) {
      this.#nextExpiryMs = Math.min(this.#nextExpiryMs, head.expiresAtMs)
    }
  }

  remove(head: EnvelopeHead): void {
    this.#byId.delete(toMapKey(head.id))
    const queue = this.#queues[head.priority]
    queue.splice(indexAfter(queue, head.seq - 1), 1)
    this.usage.change(head, -1)

    if (head.expiresAtMs === this.#nextExpiryMs) {
      this.#nextExpiryMs = undefined
    }
  }

  get(id: Uint8Array): EnvelopeHead | undefined {
    return id.length === ENVELOPE_ID_BYTES ? this.#byId.get(toMapKey(id)) : undefined
  }

  count(priority: Priority): number {
    return this.#queues[priority].length
  }

  /** Returns the first envelope of a priority with a `seq` above `afterSeq`. */
  first(priority: Priority, afterSeq: number): EnvelopeHead | undefined {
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

  expiredBy(nowMs: number): readonly EnvelopeHead[] {
    if (this.nextExpiryMs > nowMs) {
      return []
    }

    return [...this].filter(({ expiresAtMs }) => expiresAtMs <= nowMs)
  }

  [Symbol.iterator](): Iterator<EnvelopeHead> {
    return this.#byId.values()
  }
}

/** Returns the position of the first envelope with a higher `seq`. */
function indexAfter(queue: readonly EnvelopeHead[], seq: number): number {
  return firstIndex(queue.length, (index) => (queue[index] as EnvelopeHead).seq > seq)
}
