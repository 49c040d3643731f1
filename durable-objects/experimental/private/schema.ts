// The tables of a network's directory of hops.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { ListedHop } from '../../../protocol/experimental/private/directory.ts'

export const hops = sqliteTable('hops', {
  id: text().primaryKey(),
  renewedAtMs: integer().notNull(),
  hop: text({ mode: 'json' }).$type<ListedHop>().notNull(),
  /** Envelopes that the hop has recently stored in mailboxes. */
  deliveries: text('stored', { mode: 'json' })
    .$type<readonly { readonly id: string; readonly atMs: number }[]>()
    .notNull(),
})

/** A single row with the hop list that is served to everyone in the current polling interval. */
export const snapshots = sqliteTable('rounds', {
  key: integer('one').primaryKey(),
  atMs: integer().notNull(),
  hops: text({ mode: 'json' }).$type<readonly ListedHop[]>().notNull(),
})
