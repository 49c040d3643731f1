// Stores the entries of sum-cache.ts, so that they survive hibernation. A row of its own for each
// sum would be a billed write, so a sum is kept as one of the buffered rows (buffered-rows.ts),
// which are all saved together. Those rows have the columns of a report of metrics, and this file
// converts between the two shapes.

import type { Metrics, SourceKind } from '../../protocol/core/edge/metrics.ts'
import type { BufferedRows } from './buffered-rows.ts'
import type { StateRow } from './state-row.ts'

interface SavedSum {
  readonly sum: Metrics
  readonly expiresAtMs: number
}

export class SavedSums {
  readonly #rows: BufferedRows
  /** The stored row that contains all of `#rows`. */
  readonly #stateRow: StateRow

  constructor(rows: BufferedRows, stateRow: StateRow) {
    this.#rows = rows
    this.#stateRow = stateRow
  }

  get(sourceKind: SourceKind, network: string): SavedSum | undefined {
    const row = this.#rows.get(toRowId(sourceKind, network))
    if (row === undefined) {
      return undefined
    }

    return { sum: row.gauges, expiresAtMs: row.expiresAtMs }
  }

  set(sourceKind: SourceKind, network: string, saved: SavedSum, nowMs: number): void {
    this.#rows.set({
      ...toRowId(sourceKind, network),
      gauges: saved.sum,
      detail: null,
      reportedAtMs: nowMs,
      expiresAtMs: saved.expiresAtMs,
    })

    // If no save is due now, we do not schedule one. The sum may then be lost in hibernation, which
    // only means that it is computed again.
    this.#stateRow.saveIfDue()
  }
}

function toRowId(sourceKind: SourceKind, network: string) {
  return { kind: 'sum', network, name: sourceKind }
}
