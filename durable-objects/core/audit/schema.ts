// The table of the audit log. Its primary key is the entry's timestamp, so that no query needs a
// separate index.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import type { AuditDetails } from '../../../protocol/core/edge/audit.ts'

export const entries = sqliteTable('entries', {
  atMs: integer().primaryKey(),
  action: text().notNull(),
  details: text({ mode: 'json' }).$type<AuditDetails>().notNull(),
  address: text(),
  status: integer(),
})
