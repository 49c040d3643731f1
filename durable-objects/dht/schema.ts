// The tables of a DHT shard. `npm run migrations` makes the SQL in migrations/ from this file, and
// a test compares them.
//
// The platform charges for written rows. So there is no second index, and no row numbers, which would write two rows for each new record.
// Without them the file is larger: 8.8 instead of 5.5 KB for a row of 5.3 KB, and an insert takes 107 instead of 36 µs (60,000 rows, SQLite
// in Node, one core, two rounds). A second row for a million announcements costs a dollar, and the larger file for their two hours a fifth
// of a cent.

import { integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

export const records = sqliteTable(
  'records',
  {
    /** Index in SLOTS. */
    slot: integer().notNull(),
    key: bytes().notNull(),
    owner: bytes().notNull(),
    /** Eight bytes, because numbers in JavaScript have 53 bits. */
    sequence: bytes().notNull(),
    digest: bytes().notNull(),
    expiresAtMs: integer().notNull(),
    endsAtMs: integer().notNull(),
    /** The last column, so that a search for expired rows does not touch its pages. */
    bytes: bytes().notNull(),
  },
  (table) => [primaryKey({ columns: [table.slot, table.key] })],
)

export const providers = sqliteTable(
  'providers',
  {
    key: bytes().notNull(),
    peer: bytes().notNull(),
    head: bytes().notNull(),
    /** Index among the keys of the head. */
    place: integer().notNull(),
    region: text().notNull(),
    createdMs: integer().notNull(),
    expiresAtMs: integer().notNull(),
    endsAtMs: integer().notNull(),
    path: bytes().notNull(),
  },
  (table) => [primaryKey({ columns: [table.key, table.peer] })],
)

export const heads = sqliteTable('heads', {
  id: bytes().primaryKey(),
  peer: bytes().notNull(),
  /** Number of provider rows that refer to it. */
  uses: integer().notNull(),
  bytes: bytes().notNull(),
})

export const usages = sqliteTable('usages', {
  owner: bytes().primaryKey(),
  records: integer().notNull(),
  bytes: integer().notNull(),
})

export const states = sqliteTable('states', {
  one: integer().primaryKey(),
  records: integer().notNull(),
  isParentDrained: integer({ mode: 'boolean' }).notNull(),
  isDrained: integer({ mode: 'boolean' }).notNull(),
})

export const splits = sqliteTable('splits', {
  prefix: text().primaryKey(),
  atMs: integer().notNull(),
  told: integer({ mode: 'boolean' }).notNull(),
})
