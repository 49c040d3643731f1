// The tables of a mailbox. `npm run migrations` generates the SQL in migrations/ from this file,
// and a test checks that they match.
//
// Cloudflare bills for rows written, so there are no secondary indexes and the mailbox's counters
// have no row of their own. The primary key is SQLite's rowid. `WITHOUT ROWID` writes the same
// number of rows, but its inner nodes hold whole rows: inserting 4,000 envelopes of 4 KiB took 1.6
// to 2 times as long (three rounds, workerd 1.20261023.1).

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/**
 * One row per envelope. Deleting a row would be billed as a write, so we empty the row instead, and
 * store the updated counters in that row with the same write. New envelopes reuse empty rows first.
 */
export const envelopes = sqliteTable('envelopes', {
  rowId: integer().primaryKey(),
  /**
   * The revision of `counts`, or 0 if the row holds no counters. The row with the highest revision
   * has the current counters.
   */
  revision: integer().notNull(),
  /** The mailbox's counters, as JSON. */
  counts: text().notNull(),
  /** The envelope's id. In an unused row, this column and the next two are empty. */
  id: bytes().notNull(),
  /** The rest of the envelope's metadata, as JSON. */
  head: text().notNull(),
  /** This column comes last, so that reading the metadata does not load the envelope's pages. */
  envelope: bytes().notNull(),
})

/** The owner's access rules, in a single row. The row exists once the mailbox has been opened. */
export const owners = sqliteTable('owners', {
  /** Always 1, so that there is a single row. */
  one: integer().primaryKey(),
  strangers: integer({ mode: 'boolean' }).notNull(),
  /** The access keys, concatenated. */
  keys: bytes().notNull(),
})

/**
 * The two most recent *publications*, which are the batches of prekeys (public keys for starting an
 * encrypted session) that the owner uploads. All one-time prekeys of a publication share its row,
 * so publishing writes one row.
 */
export const publications = sqliteTable('publications', {
  number: integer().primaryKey(),
  /** How many one-time prekeys are left. */
  left: integer().notNull(),
  head: bytes().notNull(),
  /**
   * The remaining one-time prekeys in the order they are handed out, each preceded by its length in
   * two bytes.
   */
  oneTime: bytes().notNull(),
})
