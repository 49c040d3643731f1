// The index of a mailbox in memory: the metadata of its envelopes by id, and by priority in order
// of `seq`. The envelopes are in the store. The metadata of 10,000 envelopes takes 2 MB.

import type { Priority } from '../../core/base/priority-queue.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import { Usage } from './quota.ts'
import type { EnvelopeHead } from './types.ts'

export class EnvelopeIndex {
  readonly usage = new Usage()
  readonly #byId = new Map<string, EnvelopeHead>()
  readonly #lines: Readonly<Record<Priority, EnvelopeHead[]>> = {
    critical: [],
    high: [],
    normal: [],
    low: [],
  }
  /** Undefined if it must be computed again. */
  #earliestEndMs: number | undefined = Number.POSITIVE_INFINITY

  /** Its `seq` must be higher than that of every envelope in the index. */
  add(head: EnvelopeHead): void {
    this.#byId.set(keyOf(head.id), head)
    this.#lines[head.priority].push(head)
    this.usage.add(head)
    if (this.#earliestEndMs !== undefined)
      this.#earliestEndMs = Math.min(this.#earliestEndMs, head.expiresAtMs)
  }

  remove(head: EnvelopeHead): void {
    this.#byId.delete(keyOf(head.id))
    const line = this.#lines[head.priority]
    line.splice(placeAfter(line, head.seq - 1), 1)
    this.usage.remove(head)
    if (head.expiresAtMs === this.#earliestEndMs) this.#earliestEndMs = undefined
  }

  get(id: Uint8Array): EnvelopeHead | undefined {
    return id.length === ENVELOPE_ID_BYTES ? this.#byId.get(keyOf(id)) : undefined
  }

  /** Finds an envelope by its `keyOf`. */
  of(key: string): EnvelopeHead | undefined {
    return this.#byId.get(key)
  }

  /** Returns the first envelope of a priority with a `seq` above `afterSeq`. */
  first(priority: Priority, afterSeq: number): EnvelopeHead | undefined {
    const line = this.#lines[priority]
    return line[placeAfter(line, afterSeq)]
  }

  /** When the next envelope expires. Infinity if the index is empty. */
  get earliestEndMs(): number {
    if (this.#earliestEndMs === undefined) {
      this.#earliestEndMs = Number.POSITIVE_INFINITY
      for (const { expiresAtMs } of this) this.#earliestEndMs = Math.min(this.#earliestEndMs, expiresAtMs)
    }
    return this.#earliestEndMs
  }

  endedBy(nowMs: number): readonly EnvelopeHead[] {
    return this.earliestEndMs > nowMs ? [] : [...this].filter(({ expiresAtMs }) => expiresAtMs <= nowMs)
  }

  [Symbol.iterator](): Iterator<EnvelopeHead> {
    return this.#byId.values()
  }
}

/** Converts an id to a key for maps, one character per byte. */
export function keyOf(id: Uint8Array): string {
  return String.fromCharCode(...id)
}

/** Returns the position of the first envelope with a higher `seq`. */
function placeAfter(line: readonly EnvelopeHead[], seq: number): number {
  let [low, high] = [0, line.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((line[middle] as EnvelopeHead).seq <= seq) low = middle + 1
    else high = middle
  }
  return low
}
