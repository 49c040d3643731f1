// The tables of a DHT shard. `npm run migrations` generates the SQL in migrations/ from this file,
// and a test checks that they match.
//
// A *shard* stores the keys that begin with one prefix. When it grows too large, it *splits* into
// child shards, and it is *drained* once it has no rows left. A *provider list* is a peer's signed
// list of the keys whose content it can supply.
//
// Cloudflare charges per row written, so the tables have neither secondary indexes nor row ids,
// either of which would double the writes per record. The drawbacks are a larger file (8.8 KB
// instead of 5.5 KB for a 5.3 KB row) and slower inserts (107 µs instead of 36 µs, measured with
// 60,000 rows in Node's SQLite). Avoiding the extra writes is still much cheaper: for a million
// announcements, the extra writes would cost a dollar, while the extra storage during their
// two-hour lifetime costs a fifth of a cent.

import { integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/** Values, names, announcements and IPNS records. See `RecordRow` for the columns. */
export const records = sqliteTable(
  'records',
  {
    /** The record's kind, as a number. A key can have one record in each slot. */
    slot: integer().notNull(),
    key: bytes().notNull(),
    /** The peer or client address whose quota this row counts against. */
    owner: bytes().notNull(),
    /** Stored as eight bytes, because JavaScript numbers have only 53 bits of precision. */
    sequence: bytes().notNull(),
    digest: bytes().notNull(),
    /** When we stop serving the record. */
    expiresAtMs: integer().notNull(),
    /** When the row may be deleted. That is later if it hides an older record in the parent. */
    endsAtMs: integer().notNull(),
    /**
     * This column comes last, so that scanning for expired rows does not read its overflow pages.
     */
    bytes: bytes().notNull(),
  },
  (table) => [primaryKey({ columns: [table.slot, table.key] })],
)

/** One row for each peer that provides a key. See `ProviderRow` for the columns. */
export const providers = sqliteTable(
  'providers',
  {
    key: bytes().notNull(),
    peer: bytes().notNull(),
    /** The id of a row in `heads`. */
    head: bytes().notNull(),
    /** The key's index in its provider list. */
    index: integer('leaf_index').notNull(),
    region: text().notNull(),
    createdMs: integer().notNull(),
    expiresAtMs: integer().notNull(),
    endsAtMs: integer().notNull(),
    /** The Merkle path which proves that the key is in the list. */
    path: bytes().notNull(),
  },
  (table) => [primaryKey({ columns: [table.key, table.peer] })],
)

/** The signed part of each provider list, which is stored once for all of its keys. */
export const heads = sqliteTable('heads', {
  id: bytes().primaryKey(),
  peer: bytes().notNull(),
  /** Number of provider rows that refer to this signed head of a provider list. */
  uses: integer().notNull(),
  bytes: bytes().notNull(),
})

/** How much of its quota each peer or client address has used. */
export const usages = sqliteTable('usages', {
  owner: bytes().primaryKey(),
  records: integer().notNull(),
  bytes: integer().notNull(),
})

/** A single row, which holds the `ShardState`. */
export const states = sqliteTable('states', {
  /** A constant key, so that each write replaces the row. */
  one: integer().primaryKey(),
  records: integer().notNull(),
  isParentDrained: integer({ mode: 'boolean' }).notNull(),
  isDrained: integer({ mode: 'boolean' }).notNull(),
})

/** The known splits of this shard and its descendants. */
export const splits = sqliteTable('splits', {
  prefix: text().primaryKey(),
  atMs: integer().notNull(),
  /** True once the parent shard has acknowledged the split. */
  reported: integer({ mode: 'boolean' }).notNull(),
})
