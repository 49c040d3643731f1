// The tables of a network's blacklist.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { ListedPeers, Offender } from '../../../protocol/admin/blacklist/machine.ts'

/** Peers that are or were banned. Offences alone are not stored. */
export const offenders = sqliteTable('offenders', {
  id: text().primaryKey(),
  offender: text({ mode: 'json' }).$type<Offender>().notNull(),
})

/** The list that Workers and objects copy. It is one row, so that a request for it reads one row however many peers are banned. */
export const published = sqliteTable('published', {
  one: integer().primaryKey(),
  list: text({ mode: 'json' }).$type<ListedPeers>().notNull(),
})
