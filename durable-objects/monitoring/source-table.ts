// Stores the last report of each room, mailbox, shard and topic, and adds up their gauges.

import { and, eq, gt, inArray, lte } from 'drizzle-orm'
import {
  addMetrics,
  type Metrics,
  type SourceId,
  type SourceKind,
  type SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { HOUR_MS } from '../../protocol/monitoring/limits.ts'
import type { Tables } from '../core/tables.ts'
import { sources } from './schema.ts'

/** Rows are read in pages of this size, so that a large network is never in memory all at once. */
const PAGE_ROWS = 100
/**
 * The sum of more than a page of mailboxes or shards is stored, and reused for this long for each source, up to an hour. However often
 * it is requested, adding up then reads at most five rows a second until there are 18,000 sources.
 */
const SUM_KEPT_PER_SOURCE_MS = 200

/** A stored sum has the kind `sum`, and the kind of its sources as its name. */
type Kind = SourceKind | 'sum'
type RowId = Omit<SourceId, 'kind'> & { readonly kind: Kind }

export function sumKeptMs({ sources: count = 0 }: Metrics): number {
  return count <= PAGE_ROWS ? 0 : Math.min(HOUR_MS, count * SUM_KEPT_PER_SOURCE_MS)
}

export class SourceTable {
  readonly #tables: Tables

  constructor(tables: Tables) {
    this.#tables = tables
  }

  put(id: RowId, { gauges, detail = null, lifetimeMs }: SourceState, nowMs: number): void {
    const { kind, network, name } = sources
    if (gauges === undefined) {
      const isSource = and(eq(kind, id.kind), eq(network, id.network), eq(name, id.name))
      return void this.#tables.read()?.delete(sources).where(isSource).run()
    }
    const expiresAtMs = lifetimeMs === undefined ? Number.MAX_SAFE_INTEGER : nowMs + lifetimeMs
    const set = { reportedAtMs: nowMs, expiresAtMs, gauges, detail }
    const insert = this.#tables.write().insert(sources)
    insert
      .values({ ...id, ...set })
      .onConflictDoUpdate({ target: [kind, network, name], set })
      .run()
  }

  /** Yields the sources that have not expired, sorted by name. */
  *all(kind: Kind, network: string, nowMs: number) {
    for (let after: string | undefined = ''; after !== undefined; ) {
      const where = and(isLive(kind, network, nowMs), gt(sources.name, after))
      const query = this.#tables.read()?.select().from(sources).where(where)
      const page: (typeof sources.$inferSelect)[] = query?.orderBy(sources.name).limit(PAGE_ROWS).all() ?? []
      yield* page
      after = page[PAGE_ROWS - 1]?.name
    }
  }

  /** Adds up the gauges of all sources of a kind, and counts those sources as `sources`. */
  sum(kind: SourceKind, network: string, nowMs: number): Metrics {
    const query = this.#tables.read()?.select({ gauges: sources.gauges }).from(sources)
    const rows = query?.where(isLive(kind, network, nowMs)).all() ?? []
    return rows.reduce<Metrics>((sum, { gauges }) => addMetrics(sum, gauges), { sources: rows.length })
  }

  /** Like `sum`, for kinds that stay stored while nobody is online. The result may be as old as `sumKeptMs` says. */
  cachedSum(kind: SourceKind, network: string, nowMs: number): Metrics {
    for (const { name, gauges } of this.all('sum', network, nowMs)) if (name === kind) return gauges
    const gauges = this.sum(kind, network, nowMs)
    const lifetimeMs = sumKeptMs(gauges)
    if (lifetimeMs > 0) this.put({ kind: 'sum', network, name: kind }, { gauges, lifetimeMs }, nowMs)
    return gauges
  }

  /** Mailboxes and shards never expire, so they are not scanned. */
  deleteExpired(nowMs: number): void {
    const isExpired = and(inArray(sources.kind, ['room', 'topic']), lte(sources.expiresAtMs, nowMs))
    this.#tables.write().delete(sources).where(isExpired).run()
  }
}

function isLive(kind: Kind, network: string, nowMs: number) {
  return and(eq(sources.kind, kind), eq(sources.network, network), gt(sources.expiresAtMs, nowMs))
}
