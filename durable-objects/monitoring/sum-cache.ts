// Caches the sum of the metrics of a network's mailboxes, or of its DHT shards. These *sources* of
// metrics persist while nobody is online, so there can be very many, and adding them up costs one
// billed row read for each.
//
// The cache must survive hibernation, but a row of its own for each sum would be a billed write. A
// sum is therefore kept as one of the buffered rows (buffered-rows.ts), which are saved together.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type { Metrics, SourceKind } from '../../protocol/core/edge/metrics.ts'
import { countSources } from '../../protocol/monitoring/metrics.ts'
import type { BufferedRows } from './buffered-rows.ts'
import type { SourceTable } from './source-table.ts'
import type { StateRow } from './state-row.ts'

/** A sum of this many sources or fewer is cheap, and is not cached. */
const UNCACHED_SOURCES_MAX = 100
/**
 * A sum is cached for this long per source, up to an hour. With up to 18,000 sources, summing
 * therefore costs at most five row reads per second, however often the sum is requested.
 */
const LIFETIME_PER_SOURCE_MS = 200

export function sumCacheLifetimeMs(sourceCount: number): number {
  if (sourceCount <= UNCACHED_SOURCES_MAX) {
    return 0
  }

  return Math.min(HOUR_MS, sourceCount * LIFETIME_PER_SOURCE_MS)
}

export class SumCache {
  readonly #sources: SourceTable
  readonly #rows: BufferedRows
  /** The stored row that contains all of `#rows`. */
  readonly #stateRow: StateRow

  constructor(sources: SourceTable, rows: BufferedRows, stateRow: StateRow) {
    this.#sources = sources
    this.#rows = rows
    this.#stateRow = stateRow
  }

  getSum(sourceKind: SourceKind, network: string, nowMs: number): Metrics {
    // Buffered rows have the columns of a report, so a sum is stored as a report's `gauges`.
    const rowId = { kind: 'sum', network, name: sourceKind }
    const cached = this.#rows.get(rowId)
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      return cached.gauges
    }

    const sum = this.#sources.sum(sourceKind, network, nowMs)

    const lifetimeMs = sumCacheLifetimeMs(countSources(sum))
    if (lifetimeMs > 0) {
      const expiresAtMs = nowMs + lifetimeMs
      this.#rows.set({ ...rowId, gauges: sum, detail: null, reportedAtMs: nowMs, expiresAtMs })

      // If no save is due now, we do not schedule one. The sum may then be lost in hibernation,
      // which only means that it is computed again.
      this.#stateRow.saveIfDue()
    }

    return sum
  }
}
