// The table of the backup catalog.

import { integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'

export const objects = sqliteTable(
  'objects',
  { name: text().notNull(), binding: text().notNull(), deletedAtMs: integer() },
  (table) => [primaryKey({ columns: [table.name, table.binding] })],
)
