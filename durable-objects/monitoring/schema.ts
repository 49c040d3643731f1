// The tables of the metrics service. Each report writes one row of `sources`, of `history`, or of both, so neither has a second index.

import { sql } from 'drizzle-orm'
import { index, integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { Metrics } from '../../protocol/core/edge/metrics.ts'
import type { Vote } from '../../protocol/monitoring/attempts.ts'

const metrics = () => text({ mode: 'json' }).$type<Metrics>()

/** The last report of each room, mailbox, shard and topic. */
export const sources = sqliteTable(
  'sources',
  {
    kind: text().notNull(),
    network: text().notNull(),
    name: text().notNull(),
    reportedAtMs: integer().notNull(),
    expiresAtMs: integer().notNull(),
    gauges: metrics().notNull(),
    /** The last column, so that adding up gauges does not touch its pages. */
    detail: text({ mode: 'json' }),
  },
  (table) => [primaryKey({ columns: [table.kind, table.network, table.name] })],
)

/** Counts by minute, hour and day. Minutes have a row for each network. Isolates, hours and days use the empty name. */
export const history = sqliteTable(
  'history',
  {
    stepMs: integer().notNull(),
    atMs: integer().notNull(),
    network: text().notNull(),
    counts: metrics().notNull(),
    /** The sum of the network's rooms at some time in this minute. */
    gauges: metrics(),
  },
  (table) => [primaryKey({ columns: [table.stepMs, table.atMs, table.network] })],
)

/** Direct attempts, by pair of providers and NAT types. The partial index lets isolates read the hopeless pairs without a scan. */
export const attempts = sqliteTable(
  'attempts',
  {
    pair: text().primaryKey(),
    reportedAtMs: integer().notNull(),
    hopelessUntilMs: integer(),
    votes: text({ mode: 'json' }).$type<readonly Vote[]>().notNull(),
  },
  (table) => [index('hopeless').on(table.hopelessUntilMs).where(sql`hopeless_until_ms IS NOT NULL`)],
)
