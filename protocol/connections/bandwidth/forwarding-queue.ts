// When this client forwards between other peers, their encrypted packets (*records*) wait in this
// queue. It divides both our bandwidth and our memory equally among the senders.
//
// This is self-clocked fair queueing. Each sender has a *position*, which advances by the size of
// each record that we forward for it. The next record to go is the one after which its sender's
// position would be lowest.
//
// Unlike in the usual algorithm, a record is not given a position when it is queued. If it were,
// traffic to a fast receiver would move the clock past all records that wait for a slow receiver,
// and a new sender would have to wait behind that whole backlog.
//
// When a receiver's buffer is full, the sender with the longest backlog loses its newest records.
// An honest sender has only a small window in flight (see client/core/link/circuit.ts), so the
// queue slows it down without dropping anything.

import { KIB, MIB } from '../../core/base/units.ts'

/** Maximum size of the records that wait for one receiver. */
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
  readonly items: Item[]
  /** The sum of `recordCost` over the items. */
  cost: number
}

const recordCost = ({ bytes }: Forwarded) => bytes.length + OVERHEAD_BYTES

export class ForwardingQueue<Item extends Forwarded> {
  /** A flow moves to the end when it is served, so that the flows of one sender take turns. */
  readonly #flows = new Set<Flow<Item>>()
  /** The position of each sender that has records waiting. */
  readonly #positions = new Map<string, number>()
  /** For each receiver, the cost of the records that have left the queue but are not settled. */
  readonly #unacknowledgedBytes = new Map<string, number>()
  /**
   * The highest position that any sender has reached. A new sender starts at this position, and one
   * that is served catches up with it, so a sender cannot save up credit by being idle.
   */
  #clock = 0

  get isEmpty(): boolean {
    return this.#flows.size === 0
  }

  /** Adds a record. Returns false if this record or others had to be dropped. */
  push(item: Item): boolean {
    const { from, to } = item
    const existing = this.#flowsTo(to).find((flow) => flow.from === from)
    const flow = existing ?? { from, to, items: [], cost: 0 }

    flow.items.push(item)
    flow.cost += recordCost(item)
    this.#flows.add(flow)

    if (!this.#positions.has(from)) {
      this.#positions.set(from, this.#clock)
    }

    const fits = !this.#isOverfull(to)
    while (this.#isOverfull(to)) {
      const longest = this.#flowsTo(to).reduce((a, b) => (b.cost > a.cost ? b : a))
      this.#remove(longest, longest.items.length - 1)
    }

    return fits
  }

  /**
   * Returns the next record whose receiver is ready for it. The caller must pass it to `settle`
   * once it is acknowledged or lost.
   */
  shift(hasBandwidth: (to: string) => boolean): Item | undefined {
    const isReady = (to: string) =>
      (this.#unacknowledgedBytes.get(to) ?? 0) < UNACKNOWLEDGED_BYTES_MAX && hasBandwidth(to)

    // Each sender competes with the first of its flows whose receiver is ready.
    const ready = new Map<string, Flow<Item>>()
    for (const flow of this.#flows) {
      if (!ready.has(flow.from) && isReady(flow.to)) {
        ready.set(flow.from, flow)
      }
    }

    const nextPosition = ({ from, items }: Flow<Item>) =>
      (this.#positions.get(from) ?? 0) + recordCost(items[0] as Item)
    const [next] = [...ready.values()].sort((one, other) => nextPosition(one) - nextPosition(other))
    if (next === undefined) {
      return undefined
    }

    // Advance the sender, and move the flow behind the others.
    this.#clock = Math.max(this.#clock, nextPosition(next))
    this.#positions.set(next.from, this.#clock)
    this.#flows.delete(next)
    this.#flows.add(next)

    const item = this.#remove(next, 0)
    addToTotal(this.#unacknowledgedBytes, item.to, recordCost(item))
    return item
  }

  settle(item: Item): void {
    addToTotal(this.#unacknowledgedBytes, item.to, -recordCost(item))
  }

  #flowsTo(receiver: string): Flow<Item>[] {
    return [...this.#flows].filter((flow) => flow.to === receiver)
  }

  #isOverfull(receiver: string): boolean {
    const waitingBytes = this.#flowsTo(receiver).reduce((sum, { cost }) => sum + cost, 0)
    return waitingBytes > WAITING_BYTES_MAX
  }

  #remove(flow: Flow<Item>, index: number): Item {
    const [item] = flow.items.splice(index, 1) as [Item]
    flow.cost -= recordCost(item)

    if (flow.items.length === 0) {
      this.#flows.delete(flow)
    }

    const hasSenderBacklog = [...this.#flows].some(({ from }) => from === flow.from)
    if (!hasSenderBacklog) {
      this.#positions.delete(flow.from)
    }

    return item
  }
}

function addToTotal(totals: Map<string, number>, key: string, bytes: number): void {
  const total = (totals.get(key) ?? 0) + bytes
  if (total === 0) {
    totals.delete(key)
  } else {
    totals.set(key, total)
  }
}
