// The tables of a network's blacklist.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { BanList, Offender } from '../../../../protocol/features/admin/blacklist/machine.ts'

/**
 * Peers that are or were banned. A peer that has committed offences but was never banned is not
 * stored.
 */
export const offenders = sqliteTable('offenders', {
  id: text().primaryKey(),
  offender: text({ mode: 'json' }).$type<Offender>().notNull(),
})

/**
 * The list that Workers and objects cache. It is stored as a single row, so fetching it costs one
 * row read for any number of bans.
 */
export const published = sqliteTable('published', {
  one: integer().primaryKey(),
  list: text({ mode: 'json' }).$type<BanList>().notNull(),
})
