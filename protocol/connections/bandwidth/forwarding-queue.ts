// Holds the records that a relay has yet to forward, and divides both its bandwidth and its memory equally among their senders.
//
// This is self-clocked fair queueing. Each record is tagged with the number of bytes that its sender will have been served once the record
// has left, and records leave in the order of their tags. A sender with a long backlog therefore has the last records in the queue, and
// those are the ones that are dropped when a receiver's buffer is full. An honest sender has only a small window in flight (see
// client/core/link/circuit.ts), so the queue slows it down without dropping anything.

import { KIB, MIB } from '../../core/base/units.ts'

/** Maximum size of the records that wait for one receiver. Beyond it, the sender with the longest backlog loses its newest records. */
const WAITING_BYTES_MAX = MIB
/** Once a receiver has this much to acknowledge, its records stay here, because the link's own queue knows nothing of their senders. */
const UNACKNOWLEDGED_BYTES_MAX = 128 * KIB
/** Each record counts this much more than its size, for the memory and the work that it takes. */
const OVERHEAD_BYTES = 512

type Forwarded = { readonly from: string; readonly to: string; readonly bytes: Uint8Array }

const costOf = ({ bytes }: Forwarded) => bytes.length + OVERHEAD_BYTES

export class ForwardingQueue<Item extends Forwarded> {
  readonly waiting: { readonly item: Item; readonly tag: number }[] = []
  readonly #waitingBytes = new Map<string, number>()
  readonly #unacknowledgedBytes = new Map<string, number>()
  /** The highest tag that has left. A sender without a backlog starts here, so that idling earns it no credit. */
  #served = 0

  /** Adds a record. Returns false if this record or others had to be dropped. */
  push(item: Item): boolean {
    const previous = this.waiting.findLast((each) => each.item.from === item.from)
    const tag = Math.max(this.#served, previous?.tag ?? 0) + costOf(item)
    this.waiting.splice(this.waiting.findLastIndex((each) => each.tag <= tag) + 1, 0, { item, tag })
    const fits = add(this.#waitingBytes, item.to, costOf(item)) <= WAITING_BYTES_MAX
    while ((this.#waitingBytes.get(item.to) ?? 0) > WAITING_BYTES_MAX)
      this.#remove(this.waiting.findLastIndex((each) => each.item.to === item.to))
    return fits
  }

  /** Returns the next record whose receiver is ready for it. The caller must pass it to `settled` once it is acknowledged or lost. */
  shift(hasBandwidth: (to: string) => boolean): Item | undefined {
    const at = this.waiting.findIndex(
      ({ item: { to } }) =>
        (this.#unacknowledgedBytes.get(to) ?? 0) < UNACKNOWLEDGED_BYTES_MAX && hasBandwidth(to),
    )
    const next = this.waiting[at]
    if (next === undefined) return undefined
    this.#remove(at)
    this.#served = Math.max(this.#served, next.tag)
    add(this.#unacknowledgedBytes, next.item.to, costOf(next.item))
    return next.item
  }

  settled(item: Item): void {
    add(this.#unacknowledgedBytes, item.to, -costOf(item))
  }

  #remove(at: number): void {
    for (const { item } of this.waiting.splice(at, 1)) add(this.#waitingBytes, item.to, -costOf(item))
  }
}

function add(totals: Map<string, number>, key: string, bytes: number): number {
  const total = (totals.get(key) ?? 0) + bytes
  if (total === 0) totals.delete(key)
  else totals.set(key, total)
  return total
}
