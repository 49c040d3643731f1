// Decides when reported counts of events are written to the history. A client may cause only so
// many row writes a day. Counts beyond that allowance wait in the backlog (backlog.ts), summed by
// network, until a later report pays for their row or they have waited long enough.

import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import { addMetrics, type Metrics } from '../../protocol/core/edge/metrics.ts'
import type { Backlog } from './backlog.ts'

/**
 * Counts in the backlog are normally written when the network's next report arrives from a client
 * that has allowance left. After this delay, any report causes the waiting counts to be written.
 */
const COUNTS_WAIT_MS = 10 * MINUTE_MS
/**
 * Maximum number of networks with separate counts in the backlog. Counts from further networks only
 * go into the deployment's totals.
 */
const WAITING_NETWORKS_MAX = 8
/** Counts under this name go only into the deployment's totals. */
export const NO_NETWORK = ''

/** Writes one network's counts to the history. */
export type WriteCounts = (network: string, counts: Metrics) => void

interface Waiting {
  /** The counts that have not been added to the history yet, by network. */
  readonly counts: Map<string, Metrics>
  /** When all of them were last added to it. */
  countsTakenAtMs: number
}

export class WaitingCounts {
  readonly #backlog: Backlog
  readonly #waiting: Waiting

  constructor(backlog: Backlog) {
    this.#backlog = backlog
    this.#waiting = backlog.addPart<Waiting>({ counts: new Map(), countsTakenAtMs: 0 })
  }

  /** Writes counts whose row is paid for, together with any that wait for the same network. */
  addPaid(network: string, counts: Metrics, write: WriteCounts): void {
    const hasWaitingCounts = this.#waiting.counts.has(network)
    if (!hasWaitingCounts) {
      write(network, addMetrics({}, counts))
      return
    }

    const sum = this.#add(network, counts)
    if (this.#isOverdue()) {
      this.#writeAll(write)
    } else {
      this.#waiting.counts.delete(network)
      write(network, sum)
    }

    this.#backlog.saveSoon()
  }

  /** Adds counts to the backlog, because their client has no allowance left. */
  addUnpaid(network: string, counts: Metrics, write: WriteCounts): void {
    const waiting = this.#waiting.counts
    const hasOwnEntry = waiting.has(network) || waiting.size < WAITING_NETWORKS_MAX
    this.#add(hasOwnEntry ? network : NO_NETWORK, counts)

    if (this.#isOverdue()) {
      this.#writeAll(write)
    }

    this.#backlog.saveSoon()
  }

  #add(network: string, counts: Metrics): Metrics {
    const waiting = this.#waiting.counts
    const sum = addMetrics(waiting.get(network) ?? {}, counts)
    waiting.set(network, sum)
    return sum
  }

  #isOverdue(): boolean {
    return Date.now() - this.#waiting.countsTakenAtMs >= COUNTS_WAIT_MS
  }

  #writeAll(write: WriteCounts): void {
    this.#waiting.countsTakenAtMs = Date.now()

    for (const [network, sum] of this.#waiting.counts) {
      this.#waiting.counts.delete(network)
      write(network, sum)
    }
  }
}
