// Caches the sum of the metrics of a network's mailboxes, or of its DHT shards. These *sources* of
// metrics persist while nobody is online, so there can be very many, and adding them up costs one
// billed row read for each.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type { Metrics, SourceKind } from '../../protocol/core/edge/metrics.ts'
import { countSources } from '../../protocol/monitoring/metrics.ts'
import type { SavedSums } from './saved-sums.ts'
import type { SourceTable } from './source-table.ts'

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
  readonly #savedSums: SavedSums

  constructor(sources: SourceTable, savedSums: SavedSums) {
    this.#sources = sources
    this.#savedSums = savedSums
  }

  getSum(sourceKind: SourceKind, network: string, nowMs: number): Metrics {
    const cached = this.#savedSums.get(sourceKind, network)
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      return cached.sum
    }

    const sum = this.#sources.sum(sourceKind, network, nowMs)

    const lifetimeMs = sumCacheLifetimeMs(countSources(sum))
    if (lifetimeMs > 0) {
      this.#savedSums.set(sourceKind, network, { sum, expiresAtMs: nowMs + lifetimeMs }, nowMs)
    }

    return sum
  }
}
