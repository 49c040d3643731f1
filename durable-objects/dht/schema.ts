// The tables of a DHT shard. `npm run migrations` generates the SQL in migrations/ from this file,
// and a test checks that they match.
//
// Cloudflare charges per row written, and a secondary index or a row id would double the writes per
// record. So there are no such indexes, and scripts/migrations.ts adds WITHOUT ROWID to the SQL.
// That makes the file larger (8.8 KB for a 5.3 KB row), which costs far less than the writes would.

import { integer, primaryKey, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/** Values, names, announcements and IPNS records. */
export const records = sqliteTable(
  'records',
  {
    /** A key can hold one record of each of those kinds, each in its own numbered slot. */
    slot: integer().notNull(),
    key: bytes().notNull(),
    /** The peer or client address whose quota this row counts against. */
    owner: bytes().notNull(),
    /** The record's version, as eight bytes, because JavaScript numbers have only 53 bits. */
    sequence: bytes().notNull(),
    /** SHA-256 of the record, which decides between equal versions. */
    digest: bytes().notNull(),
    /** When we stop serving the record. */
    expiresAtMs: integer().notNull(),
    /**
     * When the row may be deleted. An expired row stays while the parent has an older record for
     * its key, because we would otherwise fall back to that.
     */
    deleteAtMs: integer('ends_at_ms').notNull(),
    /** The encoded record. It comes last, so that a sweep does not read its overflow pages. */
    bytes: bytes().notNull(),
  },
  (table) => [primaryKey({ columns: [table.slot, table.key] })],
)

/**
 * One row for each peer that can supply the content of a key. A peer signs many such keys at once,
 * in a provider list.
 */
export const providers = sqliteTable(
  'providers',
  {
    key: bytes().notNull(),
    peer: bytes().notNull(),
    /** The id of a row in `heads`. */
    head: bytes().notNull(),
    /** The key's index in its provider list. */
    index: integer('leaf_index').notNull(),
    /** Where the peer is, so that readers can prefer providers near them. */
    region: text().notNull(),
    createdMs: integer().notNull(),
    expiresAtMs: integer().notNull(),
    /** As in `records`. */
    deleteAtMs: integer('ends_at_ms').notNull(),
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

/** The number of rows and the size that each peer or client address is charged for. */
export const usages = sqliteTable('usages', {
  owner: bytes().primaryKey(),
  records: integer().notNull(),
  bytes: integer().notNull(),
})

/** A single row. A shard is drained once it has split and all its rows have expired. */
export const states = sqliteTable('states', {
  /** A constant key, so that each write replaces the row. */
  one: integer().primaryKey(),
  /** Approximate number of rows in `records` and `providers`. */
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
