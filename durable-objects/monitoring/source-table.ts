// Stores the last report of each *source* (a room, mailbox, shard or topic) for the metrics
// service, and adds up their *gauges*, the numbers that describe each source's current state.
//
// Each client may cause only so many row writes a day. A report beyond that allowance is
// *deferred*: it is kept in a buffer instead of the table. Every read combines the two, and a
// deferred report supersedes its source's row in the table.
//
// The table is created by the first write. Until then, `#tables.read()` returns undefined.

import { and, eq, gt, inArray, lte } from 'drizzle-orm'
import {
  addMetrics,
  type Metrics,
  type SourceId,
  type SourceKind,
  type SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type Tables, upsert } from '../core/tables.ts'
import type { BufferedRows, RowId, SourceRow } from './buffered-rows.ts'
import { sources as table } from './schema.ts'
import type { StateRow } from './state-row.ts'

/** Rows are read in pages of this size, so that a large network is never in memory all at once. */
const PAGE_ROWS = 100

export class SourceTable {
  readonly #tables: Tables
  readonly #deferred: BufferedRows
  /** The database row in which `#deferred` is stored. */
  readonly #stateRow: StateRow
  #upsert: ReturnType<typeof upsert> | undefined

  constructor(tables: Tables, deferred: BufferedRows, stateRow: StateRow) {
    this.#tables = tables
    this.#deferred = deferred
    this.#stateRow = stateRow
  }

  /** Stores a report, replacing any deferred one. A report without gauges removes its source. */
  put(id: SourceId, state: SourceState, nowMs: number): void {
    const wasDeferred = this.#deferred.delete(id)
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
      this.#deferred.delete(id)
    } else {
      this.#deferred.set(toRow(id, state, nowMs))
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

    return new Set([...stored, ...this.#deferred.list(kind)].map(({ network }) => network))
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
    return this.#deferred.get(row) !== undefined
  }

  #listDeferred(kind: SourceKind, network: string, nowMs: number): SourceRow[] {
    return this.#deferred
      .list(kind)
      .filter((row) => row.network === network && row.expiresAtMs > nowMs)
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
