// Decides when reported counts of events are written to the history. A client may cause only so
// many row writes a day, and a report within that allowance is *paid*. The counts of unpaid reports
// wait here, summed by network, until the network's next paid report or the next flush.

import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import { addMetrics, type Metrics } from '../../protocol/core/edge/metrics.ts'
import type { StateRow } from './state-row.ts'

/**
 * Minimum interval between two flushes of all waiting counts. There is no timer: a flush happens
 * only when a report adds to the counts that are waiting.
 */
const FLUSH_INTERVAL_MS = 10 * MINUTE_MS
/**
 * Maximum number of networks whose counts wait separately. Counts from further networks only go
 * into the deployment's totals.
 */
const WAITING_NETWORKS_MAX = 8
/** Counts under this name go only into the deployment's totals. */
export const NO_NETWORK = ''

export interface NetworkCounts {
  readonly network: string
  readonly counts: Metrics
}

interface Saved {
  /** The waiting counts, by network. */
  readonly counts: Map<string, Metrics>
  /** The time of the last flush. */
  countsTakenAtMs: number
}

export class WaitingCounts {
  readonly #stateRow: StateRow
  /** Restored from the state row, which stores it again whenever the row is saved. */
  readonly #saved: Saved

  constructor(stateRow: StateRow) {
    this.#stateRow = stateRow
    this.#saved = stateRow.restore<Saved>({ counts: new Map(), countsTakenAtMs: 0 })
  }

  /** Returns the counts to write now, which include these and all that wait for their network. */
  addPaid(network: string, counts: Metrics, nowMs: number): NetworkCounts[] {
    if (!this.#saved.counts.has(network)) {
      return [{ network, counts }]
    }

    this.#add(network, counts)

    const due = this.#isFlushDue(nowMs) ? this.#flush(nowMs) : [this.#take(network)]
    this.#stateRow.saveSoon()
    return due
  }

  /**
   * Returns the counts to write now, which are none unless a flush is due. The caller saves the
   * state row, once for everything that the unpaid report has changed.
   */
  addUnpaid(network: string, counts: Metrics, nowMs: number): NetworkCounts[] {
    const waiting = this.#saved.counts
    const hasOwnEntry = waiting.has(network) || waiting.size < WAITING_NETWORKS_MAX
    this.#add(hasOwnEntry ? network : NO_NETWORK, counts)

    return this.#isFlushDue(nowMs) ? this.#flush(nowMs) : []
  }

  #add(network: string, counts: Metrics): void {
    const waiting = this.#saved.counts
    waiting.set(network, addMetrics(waiting.get(network) ?? {}, counts))
  }

  #take(network: string): NetworkCounts {
    const counts = this.#saved.counts.get(network) ?? {}
    this.#saved.counts.delete(network)
    return { network, counts }
  }

  #isFlushDue(nowMs: number): boolean {
    return nowMs - this.#saved.countsTakenAtMs >= FLUSH_INTERVAL_MS
  }

  #flush(nowMs: number): NetworkCounts[] {
    this.#saved.countsTakenAtMs = nowMs
    return [...this.#saved.counts.keys()].map((network) => this.#take(network))
  }
}
