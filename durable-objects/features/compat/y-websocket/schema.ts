// The table of a y-websocket document.

import { integer, sqliteTable } from 'drizzle-orm/sqlite-core'
import { bytes } from '../../../core/tables.ts'

/**
 * Each row is a part of an update. `start` is the part's offset, and `total` is the length of the
 * update.
 */
export const updates = sqliteTable('updates', {
  id: integer().primaryKey(),
  start: integer().notNull(),
  total: integer().notNull(),
  part: bytes().notNull(),
})
