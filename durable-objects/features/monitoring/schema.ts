// The tables of the metrics service. Each report writes one row of `sources`, of `history`, or of
// both, so neither table has a secondary index, which would add billed row writes.

import { sql } from 'drizzle-orm'
import { index, integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import type { Vote } from '../../../protocol/features/monitoring/attempts.ts'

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
    /** This column comes last, so that summing gauges does not read its overflow pages. */
    detail: text({ mode: 'json' }),
  },
  (table) => [primaryKey({ columns: [table.kind, table.network, table.name] })],
)

/**
 * Counts by minute, hour and day. Each minute has one row per network. The network name is empty in
 * hourly rows, in daily rows, and in the rows with the counts that the Worker itself reports.
 */
export const history = sqliteTable(
  'history',
  {
    /** The length of time that the row covers. */
    stepMs: integer().notNull(),
    atMs: integer().notNull(),
    network: text().notNull(),
    counts: metrics().notNull(),
    /** The summed gauges of the network's rooms, before the first one reported in this minute. */
    gauges: metrics(),
  },
  (table) => [primaryKey({ columns: [table.stepMs, table.atMs, table.network] })],
)

/**
 * The outcomes of attempts to connect two peers directly. A row covers one `pair`: the internet
 * providers and NAT types of both ends. The partial index lets the Worker read the pairs that are
 * expected to fail without scanning the table.
 */
export const attempts = sqliteTable(
  'attempts',
  {
    pair: text().primaryKey(),
    reportedAtMs: integer().notNull(),
    /** Until when attempts of this pair are expected to fail. Null if they are not. */
    rarelyWorkingUntilMs: integer(),
    /** Each vote is the outcome of one attempt. */
    votes: text({ mode: 'json' }).$type<readonly Vote[]>().notNull(),
  },
  (table) => [
    index('rarely_working')
      .on(table.rarelyWorkingUntilMs)
      .where(sql`rarely_working_until_ms IS NOT NULL`),
  ],
)
