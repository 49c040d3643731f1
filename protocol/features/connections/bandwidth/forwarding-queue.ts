// When this client forwards between other peers, their records wait in this queue. It divides both
// our bandwidth and our memory equally among the senders.
//
// This is self-clocked fair queueing. A record's cost is its size plus a fixed overhead, and each
// sender has a position. We serve the sender for which position plus the cost of its next record is
// lowest. Its position then becomes that sum, or the highest position so far if that is greater. A
// new sender also starts at the highest position. Thus nobody saves up credit by being idle, or by
// waiting for a slow receiver.
//
// When a receiver's buffer is full, the sender with the longest backlog loses its newest records.
// An honest sender has only a small window in flight (see client/core/link/circuit.ts), so the
// queue slows it down without dropping anything.

import { addToCount } from '../../../core/base/containers/collections.ts'
import { KIB, MIB } from '../../../core/base/units.ts'

/** Maximum cost of the records that wait for one receiver. */
const WAITING_BYTES_MAX = MIB
/**
 * Once this many forwarded bytes await a receiver's acknowledgement, further records stay in this
 * queue. The link's own queue does not know their senders, so it could not share fairly.
 */
const UNACKNOWLEDGED_BYTES_MAX = 128 * KIB
/** Each record counts this much more than its size, for the memory and the work that it takes. */
const OVERHEAD_BYTES = 512

type Forwarded = { readonly from: string; readonly to: string; readonly bytes: Uint8Array }

/** The records that wait to go from one sender to one receiver. It is never empty. */
type Flow<Item> = {
  readonly from: string
  readonly to: string
  readonly records: Item[]
  /** The sum of `recordCost` over the records. */
  cost: number
}

const recordCost = ({ bytes }: Forwarded) => bytes.length + OVERHEAD_BYTES

export class ForwardingQueue<Item extends Forwarded> {
  /** A flow moves to the end when it is served, so that the flows of one sender take turns. */
  readonly #flows = new Set<Flow<Item>>()
  /** The position of each sender that has records waiting. */
  readonly #positions = new Map<string, number>()
  /** For each receiver, the cost of the records that have left the queue but are not settled. */
  readonly #unacknowledgedCosts = new Map<string, number>()
  /** The highest position that any sender has reached. */
  #highestPosition = 0

  get isEmpty(): boolean {
    return this.#flows.size === 0
  }

  /**
   * Adds a record. Returns false if any record for its receiver had to be dropped, whoever sent it.
   */
  push(record: Item): boolean {
    const { from, to } = record
    const existing = this.#flowsTo(to).find((flow) => flow.from === from)
    const flow = existing ?? { from, to, records: [], cost: 0 }

    flow.records.push(record)
    flow.cost += recordCost(record)
    this.#flows.add(flow)

    if (!this.#positions.has(from)) {
      this.#positions.set(from, this.#highestPosition)
    }

    const mustDrop = this.#isOverfull(to)
    while (this.#isOverfull(to)) {
      const longest = this.#flowsTo(to).reduce((a, b) => (b.cost > a.cost ? b : a))
      this.#takeRecord(longest, longest.records.length - 1)
    }

    return !mustDrop
  }

  /**
   * Returns the next record whose receiver is ready for it. The caller must pass it to `settle`
   * once it is acknowledged or lost.
   */
  shift(hasBandwidth: (to: string) => boolean): Item | undefined {
    const next = this.#chooseFlow(hasBandwidth)
    if (next === undefined) {
      return undefined
    }

    // Advance the sender, and move the flow behind the others.
    this.#highestPosition = Math.max(this.#highestPosition, this.#nextPosition(next))
    this.#positions.set(next.from, this.#highestPosition)
    this.#flows.delete(next)
    this.#flows.add(next)

    const record = this.#takeRecord(next, 0)
    addToCount(this.#unacknowledgedCosts, record.to, recordCost(record))
    return record
  }

  settle(record: Item): void {
    addToCount(this.#unacknowledgedCosts, record.to, -recordCost(record))
  }

  /** Returns the flow to serve next, or undefined if no receiver is ready. */
  #chooseFlow(hasBandwidth: (to: string) => boolean): Flow<Item> | undefined {
    const isReady = (to: string) =>
      (this.#unacknowledgedCosts.get(to) ?? 0) < UNACKNOWLEDGED_BYTES_MAX && hasBandwidth(to)

    // Each sender competes with the first of its flows whose receiver is ready.
    const ready = new Map<string, Flow<Item>>()
    for (const flow of this.#flows) {
      if (!ready.has(flow.from) && isReady(flow.to)) {
        ready.set(flow.from, flow)
      }
    }

    const [lowest] = [...ready.values()].sort(
      (a, b) => this.#nextPosition(a) - this.#nextPosition(b),
    )
    return lowest
  }

  /** Returns the position that the flow's sender would reach by sending the flow's first record. */
  #nextPosition({ from, records }: Flow<Item>): number {
    return (this.#positions.get(from) ?? 0) + recordCost(records[0] as Item)
  }

  #flowsTo(receiver: string): Flow<Item>[] {
    return [...this.#flows].filter((flow) => flow.to === receiver)
  }

  #isOverfull(receiver: string): boolean {
    const waitingCost = this.#flowsTo(receiver).reduce((sum, { cost }) => sum + cost, 0)
    return waitingCost > WAITING_BYTES_MAX
  }

  /** Removes a record. Also forgets its flow and its sender's position, if it was their last. */
  #takeRecord(flow: Flow<Item>, index: number): Item {
    const [record] = flow.records.splice(index, 1) as [Item]
    flow.cost -= recordCost(record)

    if (flow.records.length === 0) {
      this.#flows.delete(flow)
    }

    const hasSenderBacklog = [...this.#flows].some(({ from }) => from === flow.from)
    if (!hasSenderBacklog) {
      this.#positions.delete(flow.from)
    }

    return record
  }
}
