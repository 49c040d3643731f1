// Stores the last report of each *source* (a room, mailbox, shard or topic) for metrics-service.ts,
// and adds up their *gauges*, the numbers that describe each source's current state.
//
// Each client may cause only so many row writes a day. A report beyond that allowance is
// *deferred*: it goes into the *backlog* (backlog.ts), a single row that is saved at most once
// a minute. Every read merges the table and the backlog, whose report is the newer one.
//
// The tables are created by the first write. Until then, `#tables.read()` returns undefined.

import { and, eq, gt, inArray, lte } from 'drizzle-orm'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import {
  addMetrics,
  type Metrics,
  type SourceId,
  type SourceKind,
  type SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type Tables, upsert } from '../core/tables.ts'
import type { Backlog } from './backlog.ts'
import { sources } from './schema.ts'

/** Rows are read in pages of this size, so that a large network is never in memory all at once. */
const PAGE_ROWS = 100
/**
 * The sum of the gauges is cached when there are more than PAGE_ROWS mailboxes or shards. The cache
 * lifetime is this duration multiplied by the number of sources, up to an hour. With up to 18,000
 * sources, summing therefore costs at most five row reads per second, however often the sum is
 * requested.
 */
const SUM_CACHE_PER_SOURCE_MS = 200
/**
 * A row holds 2 MB, and a character can take two bytes. If the JSON of the deferred reports exceeds
 * this length, the oldest are dropped.
 */
const DEFERRED_LENGTH_MAX = 900_000

type SourceRow = typeof sources.$inferSelect

/**
 * Cached sums are stored in the backlog as entries of kind `sum`, named after the kind of source
 * that they add up.
 */
type RowKind = SourceKind | 'sum'
type RowId = Omit<SourceId, 'kind'> & { readonly kind: RowKind }

export function sumCacheLifetimeMs({ sources: count = 0 }: Metrics): number {
  return count <= PAGE_ROWS ? 0 : Math.min(HOUR_MS, count * SUM_CACHE_PER_SOURCE_MS)
}

export class SourceTable {
  readonly #tables: Tables
  readonly #backlog: Backlog
  /** Deferred reports, oldest first. Each one supersedes its source's row in the table. */
  readonly #deferred: Map<string, SourceRow>
  #upsert: ReturnType<typeof upsert> | undefined

  constructor(tables: Tables, backlog: Backlog) {
    this.#tables = tables
    this.#backlog = backlog

    const defaults = { sources: new Map<string, SourceRow>() }
    this.#deferred = backlog.addPart(defaults, () => this.#dropOldestDeferred()).sources
  }

  /** Stores a report, replacing any deferred one. A report without gauges removes its source. */
  put(id: RowId, state: SourceState, nowMs: number): void {
    const wasDeferred = this.#deferred.delete(backlogKey(id))
    if (wasDeferred) {
      this.#backlog.saveSoon()
    }

    if (state.gauges === undefined) {
      this.#tables.read()?.delete(sources).where(whereSource(id)).run()
      return
    }

    const db = this.#tables.write()
    this.#upsert ??= upsert(db, sources, sources.kind, sources.network, sources.name)
    this.#upsert.run(toRow(id, state, nowMs))
  }

  /** Like `put`, but only updates the backlog, which the caller must save. */
  defer(id: RowId, state: SourceState, nowMs: number): void {
    this.#deferred.delete(backlogKey(id))

    // A removal needs an entry only if there is a stored row for it to hide.
    const isRemoval = state.gauges === undefined
    if (isRemoval && this.#findRow(id) === undefined) {
      return
    }

    this.#deferred.set(backlogKey(id), toRow(id, state, nowMs))
  }

  /** Yields the sources that have not expired. */
  *all(kind: RowKind, network: string, nowMs: number) {
    // The name of the last row read. Every name sorts after the empty string.
    let lastName: string | undefined = ''
    while (lastName !== undefined) {
      const where = and(whereNotExpired(kind, network, nowMs), gt(sources.name, lastName))
      const query = this.#tables.read()?.select().from(sources).where(where)
      const page: SourceRow[] = query?.orderBy(sources.name).limit(PAGE_ROWS).all() ?? []
      yield* this.#withoutDeferred(page, kind, network)

      // A page that is not full is the last one.
      lastName = page[PAGE_ROWS - 1]?.name
    }

    yield* this.#listDeferred(kind, network, nowMs)
  }

  /** Returns the networks that may have sources of a kind. */
  networks(kind: SourceKind): Set<string> {
    const query = this.#tables.read()?.selectDistinct({ network: sources.network }).from(sources)
    const stored = query?.where(eq(sources.kind, kind)).all() ?? []
    return new Set([...stored, ...this.#deferred.values()].map(({ network }) => network))
  }

  /**
   * Adds up the gauges of all sources of a kind, and returns the number of those sources as
   * `sources`.
   */
  sum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const query = this.#tables
      .read()
      ?.select({ name: sources.name, gauges: sources.gauges })
      .from(sources)
    const stored = query?.where(whereNotExpired(kind, network, nowMs)).all() ?? []
    const rows = [
      ...this.#withoutDeferred(stored, kind, network),
      ...this.#listDeferred(kind, network, nowMs),
    ]

    const sum: Metrics = { sources: rows.length }
    for (const { gauges } of rows) {
      addMetrics(sum, gauges)
    }

    return sum
  }

  /**
   * Like `sum`, for kinds of source that persist while nobody is online. The result is cached for
   * up to `sumCacheLifetimeMs`.
   */
  cachedSum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const cached = this.#listDeferred('sum', network, nowMs).find(({ name }) => name === kind)
    if (cached !== undefined) {
      return cached.gauges
    }

    const gauges = this.sum(kind, network, nowMs)
    const lifetimeMs = sumCacheLifetimeMs(gauges)
    if (lifetimeMs === 0) {
      return gauges
    }

    this.defer({ kind: 'sum', network, name: kind }, { gauges, lifetimeMs }, nowMs)
    this.#backlog.saveIfDue()
    return gauges
  }

  /**
   * Deletes the rows of expired rooms and topics. Mailboxes and shards never expire, so their rows
   * are not scanned.
   */
  deleteExpired(nowMs: number): void {
    const isExpired = and(inArray(sources.kind, ['room', 'topic']), lte(sources.expiresAtMs, nowMs))
    this.#tables.write().delete(sources).where(isExpired).run()
  }

  /** Keeps as many of the newest deferred reports as fit into the backlog. */
  #dropOldestDeferred(): void {
    let length = 0
    for (const [key, row] of [...this.#deferred].reverse()) {
      length += key.length + JSON.stringify(row).length
      if (length > DEFERRED_LENGTH_MAX) {
        this.#deferred.delete(key)
      }
    }
  }

  #findRow(id: RowId) {
    return this.#tables.read()?.select().from(sources).where(whereSource(id)).get()
  }

  /** Leaves out the rows that the backlog has replaced. */
  #withoutDeferred<Row extends { name: string }>(
    rows: readonly Row[],
    kind: RowKind,
    network: string,
  ): Row[] {
    return rows.filter(({ name }) => !this.#deferred.has(backlogKey({ kind, network, name })))
  }

  #listDeferred(kind: RowKind, network: string, nowMs: number): SourceRow[] {
    const all = [...this.#deferred.values()]
    return all.filter(
      (row) => row.kind === kind && row.network === network && row.expiresAtMs > nowMs,
    )
  }
}

function whereNotExpired(kind: RowKind, network: string, nowMs: number) {
  return and(eq(sources.kind, kind), eq(sources.network, network), gt(sources.expiresAtMs, nowMs))
}

function whereSource({ kind, network, name }: RowId) {
  return and(eq(sources.kind, kind), eq(sources.network, network), eq(sources.name, name))
}

const backlogKey = ({ kind, network, name }: RowId) => `${kind}/${network}/${name}`

/** A removed source is represented by a row that has already expired. */
function toRow(
  id: RowId,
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
