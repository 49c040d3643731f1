// Stores the last report of each source for the metrics service, and adds up their gauges.
//
// A report beyond its payer's allowance is deferred: it is kept in a buffer instead of the table.
// Every read combines the two, and a deferred report supersedes its source's row in the table.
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

/**
 * The state row holds 2 MB, and a character can take two bytes. If the JSON of the buffered rows
 * exceeds this length, the oldest are dropped.
 */
const JSON_LENGTH_MAX = 900_000

type SourceRow = typeof table.$inferSelect

interface RowId {
  readonly kind: string
  readonly network: string
  readonly name: string
}

function toKey({ kind, network, name }: RowId): string {
  return `${kind}/${network}/${name}`
}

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
  /** Deferred reports and cached sums, oldest first. They are stored together, in the state row. */
  readonly #buffered: Map<string, SourceRow>
  #upsert: ReturnType<typeof upsert> | undefined

  constructor(tables: Tables, stateRow: StateRow) {
    this.#tables = tables
    this.#stateRow = stateRow

    const saved = stateRow.restore(
      { sources: new Map<string, SourceRow>() },
      { beforeSave: () => this.#dropOldestBuffered() },
    )
    this.#buffered = saved.sources
  }

  /** Stores a report, replacing any deferred one. A report without gauges removes its source. */
  put(id: SourceId, state: SourceState, nowMs: number): void {
    const wasDeferred = this.#buffered.delete(toKey(id))
    if (wasDeferred) {
      this.#stateRow.saveSoon()
    }

    if (state.gauges === undefined) {
      this.#tables.read()?.delete(table).where(whereSource(id)).run()
      return
    }

    const db = this.#tables.write()
    this.#upsert ??= upsert(db, table, table.kind, table.network, table.name)
    this.#upsert.run(toRow(id, state, nowMs))
  }

  /**
   * Like `put`, but writes nothing. The caller saves the state row, once for everything that the
   * report has changed.
   */
  defer(id: SourceId, state: SourceState, nowMs: number): void {
    // A removal needs an entry only if there is a stored row for it to hide.
    const isRemoval = state.gauges === undefined
    if (isRemoval && !this.#isStored(id)) {
      this.#buffered.delete(toKey(id))
    } else {
      this.#buffer(toRow(id, state, nowMs))
    }
  }

  /** Yields the sources that have not expired. */
  *all(kind: SourceKind, network: string, nowMs: number): Generator<SourceRow> {
    // The name of the last row read. Every name sorts after the empty string.
    let lastName: string | undefined = ''
    while (lastName !== undefined) {
      const where = and(whereNotExpired(kind, network, nowMs), gt(table.name, lastName))
      const query = this.#tables.read()?.select().from(table).where(where)
      const page: SourceRow[] = query?.orderBy(table.name).limit(PAGE_ROWS).all() ?? []
      yield* page.filter((row) => !this.#isSuperseded(row))

      // A page that is not full is the last one.
      lastName = page[PAGE_ROWS - 1]?.name
    }

    yield* this.#listDeferred(kind, network, nowMs)
  }

  /** Returns the networks that have sources of a kind, even if those have expired. */
  networks(kind: SourceKind): Set<string> {
    const query = this.#tables.read()?.selectDistinct({ network: table.network }).from(table)
    const stored = query?.where(eq(table.kind, kind)).all() ?? []

    return new Set([...stored, ...this.#listBuffered(kind)].map(({ network }) => network))
  }

  /** Adds up the gauges of all sources of a kind. The added gauge `sources` is their number. */
  sum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const columns = { name: table.name, gauges: table.gauges }
    const query = this.#tables.read()?.select(columns).from(table)
    const stored = query?.where(whereNotExpired(kind, network, nowMs)).all() ?? []
    const rows = [
      ...stored.filter(({ name }) => !this.#isSuperseded({ kind, network, name })),
      ...this.#listDeferred(kind, network, nowMs),
    ]

    const sum: Metrics = { sources: rows.length }
    for (const { gauges } of rows) {
      addMetrics(sum, gauges)
    }

    return sum
  }

  /**
   * Like `sum`, for mailboxes and shards. They persist while nobody is online, so there can be very
   * many, and each costs a billed row read. The cached sum must survive hibernation, but a row of
   * its own would be a billed write, so it is buffered in the form of a report.
   */
  cachedSum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const rowId = { kind: 'sum', network, name: kind }
    const cached = this.#buffered.get(toKey(rowId))
    if (cached !== undefined && nowMs < cached.expiresAtMs) {
      return cached.gauges
    }

    const sum = this.sum(kind, network, nowMs)
    const lifetimeMs = sumCacheLifetimeMs(countSources(sum))
    if (lifetimeMs > 0) {
      const expiresAtMs = nowMs + lifetimeMs
      this.#buffer({ ...rowId, gauges: sum, detail: null, reportedAtMs: nowMs, expiresAtMs })

      // If no save is due now, we do not schedule one. The sum may then be lost in hibernation,
      // which only means that it is computed again.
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

  #isStored(id: SourceId): boolean {
    return this.#tables.read()?.select().from(table).where(whereSource(id)).get() !== undefined
  }

  #isSuperseded(row: RowId): boolean {
    return this.#buffered.has(toKey(row))
  }

  #listDeferred(kind: SourceKind, network: string, nowMs: number): SourceRow[] {
    return this.#listBuffered(kind).filter(
      (row) => row.network === network && row.expiresAtMs > nowMs,
    )
  }

  #listBuffered(kind: SourceKind): SourceRow[] {
    return [...this.#buffered.values()].filter((row) => row.kind === kind)
  }

  /** Adds a row as the newest, replacing any with the same id. */
  #buffer(row: SourceRow): void {
    this.#buffered.delete(toKey(row))
    this.#buffered.set(toKey(row), row)
  }

  /** Keeps as many of the newest rows as fit. */
  #dropOldestBuffered(): void {
    let length = 0

    for (const [key, row] of [...this.#buffered].reverse()) {
      length += key.length + JSON.stringify(row).length
      if (length > JSON_LENGTH_MAX) {
        this.#buffered.delete(key)
      }
    }
  }
}

function whereNotExpired(kind: SourceKind, network: string, nowMs: number) {
  return and(eq(table.kind, kind), eq(table.network, network), gt(table.expiresAtMs, nowMs))
}

function whereSource({ kind, network, name }: SourceId) {
  return and(eq(table.kind, kind), eq(table.network, network), eq(table.name, name))
}

/** A removed source is represented by a row that has already expired. */
function toRow(
  id: SourceId,
  { gauges, detail = null, lifetimeMs }: SourceState,
  nowMs: number,
): SourceRow {
  const expiresAtMs = lifetimeMs === undefined ? Number.MAX_SAFE_INTEGER : nowMs + lifetimeMs
  return {
    ...id,
    reportedAtMs: nowMs,
    expiresAtMs: gauges ? expiresAtMs : 0,
    gauges: gauges ?? {},
    detail,
  }
}
