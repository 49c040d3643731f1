// The SQL statements with which a DHT shard *sweeps* its tables (schema.ts): it goes through them
// in the order of their primary keys, one page at a time, and deletes the rows whose `deleteAtMs`
// has passed.
//
// Both tables have a primary key of two columns, which are called `major` and `minor` here. SQLite
// compares them as a pair. A page covers the keys with `after < key <= until`.

import { and, asc, count, gt, lte, min, sql } from 'drizzle-orm'
import type { SQLiteColumn } from 'drizzle-orm/sqlite-core'
import { SHARD_ROW_BYTES } from '../../protocol/dht/shard/quota.ts'
import type { Database } from '../core/tables.ts'
import { providers, records } from './schema.ts'

const { placeholder } = sql

interface SweptColumns {
  readonly major: SQLiteColumn
  readonly minor: SQLiteColumn
  /** The column whose length counts against a quota. */
  readonly payload: SQLiteColumn
  /** The columns that say whose quota that is, and which shared row a provider refers to. */
  readonly references: { readonly owner: SQLiteColumn; readonly head?: SQLiteColumn }
}

export function prepareSweeps(db: Database) {
  return {
    records: prepareSweep(db, records, {
      major: records.slot,
      minor: records.key,
      payload: records.bytes,
      references: { owner: records.owner },
    }),
    providers: prepareSweep(db, providers, {
      major: providers.key,
      minor: providers.peer,
      payload: providers.path,
      references: { owner: providers.peer, head: providers.head },
    }),
  }
}

function prepareSweep(
  db: Database,
  table: typeof records | typeof providers,
  { major, minor, payload, references }: SweptColumns,
) {
  const key = sql`(${major}, ${minor})`
  const isAfterStart = sql`${key} > (${placeholder('afterMajor')}, ${placeholder('afterMinor')})`
  const isUpToEnd = sql`${key} <= (${placeholder('untilMajor')}, ${placeholder('untilMinor')})`

  const isDue = and(isAfterStart, isUpToEnd, lte(table.deleteAtMs, placeholder('nowMs')))
  const isKept = and(isAfterStart, isUpToEnd, gt(table.deleteAtMs, placeholder('nowMs')))
  const chargedBytes = sql<number>`length(${payload}) + ${sql.raw(String(SHARD_ROW_BYTES))}`

  return {
    // The offset is the size of a page minus one. There is no result if fewer rows are left.
    lastRowOfPage: db
      .select({ major, minor })
      .from(table)
      .where(isAfterStart)
      .orderBy(asc(major), asc(minor))
      .limit(1)
      .offset(placeholder('lastRowOffset'))
      .prepare(),
    countKept: db
      .select({ count: count(), nextDeleteAtMs: min(table.deleteAtMs) })
      .from(table)
      .where(isKept)
      .prepare(),
    listDue: db
      .select({ ...references, chargedBytes })
      .from(table)
      .where(isDue)
      .prepare(),
    deleteDue: db.delete(table).where(isDue).prepare(),
  }
}
