// The tables of a mailbox. `npm run migrations` makes the SQL in migrations/ from this file, and a test compares them.
//
// The platform charges for written rows. So there is no second index, and envelopes that arrive together share a row (envelope-batch.ts).
// The key is SQLite's row number. `WITHOUT ROWID` writes as many rows, but inserting 4,000 envelopes of 4 KiB took 1.6 to 2 times as long
// (three rounds, workerd 1.20261023.1), because inner nodes hold whole rows. A row is used again when its envelopes are deleted.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/**
 * Envelopes and counts. Deleting envelopes writes a row in any case, so the counts go into that row for free. New envelopes go into empty
 * rows first.
 */
export const batches = sqliteTable('lots', {
  place: integer().primaryKey(),
  /** How often counts were written. The row with the highest number has the current ones. 0: no counts. */
  counted: integer().notNull(),
  /** Packed metadata of the envelopes. Empty in an empty row. */
  heads: bytes().notNull(),
  /** As JSON. */
  counts: text().notNull(),
  /** The contents of the envelopes. The last column, so that reading the metadata does not touch its pages. */
  envelopes: bytes().notNull(),
})

/** One row. None if the mailbox was never opened. */
export const owners = sqliteTable('owners', {
  one: integer().primaryKey(),
  strangers: integer({ mode: 'boolean' }).notNull(),
  /** Access keys, one after the other. */
  keys: bytes().notNull(),
})

/** The newest publication, and the previous one while it has one-time prekeys. */
export const publications = sqliteTable('publications', {
  number: integer().primaryKey(),
  head: bytes().notNull(),
})

export const oneTimePrekeys = sqliteTable('one_time_prekeys', {
  /** In the order of publishing. The lowest is given out first. */
  place: integer().primaryKey(),
  publication: integer().notNull(),
  /** Includes the id and the path of the prekey. */
  bytes: bytes().notNull(),
})
