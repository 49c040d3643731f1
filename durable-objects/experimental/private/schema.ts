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

/** A single row with the hop list that is served to everyone in the current round. */
export const rounds = sqliteTable('rounds', {
  key: integer('one').primaryKey(),
  atMs: integer().notNull(),
  hops: text({ mode: 'json' }).$type<readonly ListedHop[]>().notNull(),
  /** When `hops` last changed. */
  frozenAtMs: integer().notNull(),
  /** Each hop's last sign of life, by its id. This outlasts its socket, which a deploy closes. */
  seenAtMs: text({ mode: 'json' }).$type<Readonly<Record<string, number>>>().notNull(),
})
