// Stores the last report of each source for the metrics service, and adds up their gauges.
//
// The table is created by the first write. Until then, `#tables.read()` returns undefined.

import { and, eq, gt, inArray, lte } from 'drizzle-orm'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import {
  addMetrics,
  type Metrics,
  type SourceId,
  type SourceKind,
  type SourceState,
} from '../../../protocol/core/edge/metrics.ts'
import { countSources } from '../../../protocol/features/monitoring/metrics.ts'
import { type Tables, upsert } from '../../core/tables.ts'
import { sources as table } from './schema.ts'
import type { StateRow } from './state-row.ts'

type SourceRow = typeof table.$inferSelect

interface CachedSum {
  readonly sum: Metrics
  readonly expiresAtMs: number
}

/** The state row holds 2 MB, and a sum takes at most 20 kB. Beyond this, the oldest is dropped. */
const CACHED_SUMS_MAX = 64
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

/** Rows are read in pages of this size, so that a large network is never in memory all at once. */
const PAGE_ROWS = 100

export class SourceTable {
  readonly #tables: Tables
  readonly #stateRow: StateRow
  /** By kind and network, oldest first. They are stored in the state row. */
  readonly #cachedSums: Map<string, CachedSum>
  #upsert: ReturnType<typeof upsert> | undefined

  constructor(tables: Tables, stateRow: StateRow) {
    this.#tables = tables
    this.#stateRow = stateRow
    this.#cachedSums = stateRow.restore({ sums: new Map<string, CachedSum>() }).sums
  }

  /** Stores a report. One without gauges removes its source. */
  put(id: SourceId, { gauges, detail = null, lifetimeMs }: SourceState, nowMs: number): void {
    if (gauges === undefined) {
      this.#tables.read()?.delete(table).where(whereSource(id)).run()
      return
    }

    const db = this.#tables.write()
    this.#upsert ??= upsert(db, table, table.kind, table.network, table.name)

    const expiresAtMs = lifetimeMs === undefined ? Number.MAX_SAFE_INTEGER : nowMs + lifetimeMs
    this.#upsert.run({ ...id, reportedAtMs: nowMs, expiresAtMs, gauges, detail })
  }

  /** Yields the sources that have not expired. */
  *all(kind: SourceKind, network: string, nowMs: number): Generator<SourceRow> {
    // The name of the last row read. Every name sorts after the empty string.
    let lastName: string | undefined = ''
    while (lastName !== undefined) {
      const where = and(whereNotExpired(kind, network, nowMs), gt(table.name, lastName))
      const query = this.#tables.read()?.select().from(table).where(where)
      const page: SourceRow[] = query?.orderBy(table.name).limit(PAGE_ROWS).all() ?? []
      yield* page

      // A page that is not full is the last one.
      lastName = page[PAGE_ROWS - 1]?.name
    }
  }

  /** Returns the networks that have sources of a kind, even if those have expired. */
  networks(kind: SourceKind): Set<string> {
    const query = this.#tables.read()?.selectDistinct({ network: table.network }).from(table)
    const stored = query?.where(eq(table.kind, kind)).all() ?? []

    return new Set(stored.map(({ network }) => network))
  }

  /** Adds up the gauges of all sources of a kind. The added gauge `sources` is their number. */
  sum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const query = this.#tables.read()?.select({ gauges: table.gauges }).from(table)
    const rows = query?.where(whereNotExpired(kind, network, nowMs)).all() ?? []

    const sum: Metrics = { sources: rows.length }
    for (const { gauges } of rows) {
      addMetrics(sum, gauges)
    }

    return sum
  }

  /**
   * Like `sum`, for mailboxes and shards. They persist while nobody is online, so there can be very
   * many, and each costs a billed row read.
   */
  cachedSum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const key = `${kind}/${network}`
    const cached = this.#cachedSums.get(key)
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      return cached.sum
    }

    const sum = this.sum(kind, network, nowMs)
    const lifetimeMs = sumCacheLifetimeMs(countSources(sum))
    if (lifetimeMs > 0) {
      this.#cachedSums.delete(key)
      this.#cachedSums.set(key, { sum, expiresAtMs: nowMs + lifetimeMs })

      for (const oldKey of [...this.#cachedSums.keys()].slice(0, -CACHED_SUMS_MAX)) {
        this.#cachedSums.delete(oldKey)
      }

      // If the sum is lost in hibernation, it is only computed again.
      this.#stateRow.saveIfDue()
    }

    return sum
  }

  /**
   * Deletes the rows of expired rooms and topics. Mailboxes and shards never expire, so their rows
   * are not scanned.
   */
  deleteExpired(nowMs: number): void {
    const isExpired = and(inArray(table.kind, ['room', 'topic']), lte(table.expiresAtMs, nowMs))
    this.#tables.write().delete(table).where(isExpired).run()
  }
}

function whereNotExpired(kind: SourceKind, network: string, nowMs: number) {
  return and(eq(table.kind, kind), eq(table.network, network), gt(table.expiresAtMs, nowMs))
}

function whereSource({ kind, network, name }: SourceId) {
  return and(eq(table.kind, kind), eq(table.network, network), eq(table.name, name))
}
