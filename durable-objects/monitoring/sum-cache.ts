// Caches the sum of the metrics of a network's mailboxes, or of its DHT shards. These *sources* of
// metrics persist while nobody is online, so there can be very many, and adding them up costs one
// billed row read for each.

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
  /** Holds the cached sums, so that they survive hibernation. It is stored in `#stateRow`. */
  readonly #entries: BufferedRows
  readonly #stateRow: StateRow

  constructor(sources: SourceTable, entries: BufferedRows, stateRow: StateRow) {
    this.#sources = sources
    this.#entries = entries
    this.#stateRow = stateRow
  }

  getSum(sourceKind: SourceKind, network: string, nowMs: number): Metrics {
    const id = { kind: 'sum', network, name: sourceKind }
    const cached = this.#entries.get(id)
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      return cached.gauges
    }

    const sum = this.#sources.sum(sourceKind, network, nowMs)
    const lifetimeMs = sumCacheLifetimeMs(countSources(sum))
    if (lifetimeMs > 0) {
      const expiresAtMs = nowMs + lifetimeMs
      this.#entries.set({ ...id, gauges: sum, detail: null, reportedAtMs: nowMs, expiresAtMs })

      // A lost entry is merely computed again, so it is not worth staying awake for a later save.
      this.#stateRow.saveIfDue()
    }

    return sum
  }
}
