// The tables of a mailbox. `npm run migrations` makes the SQL in migrations/ from this file, and a test compares them.
//
// The platform charges for written rows. So there is no second index, and the mailbox's counts have no row of their own.
// The key is SQLite's row number. `WITHOUT ROWID` writes as many rows, but inserting 4,000 envelopes of 4 KiB took 1.6 to 2 times as long
// (three rounds, workerd 1.20261023.1), because inner nodes hold whole rows. A row is used again when its envelope is deleted.

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/**
 * One row for each envelope. Deleting an envelope writes a row in any case, so that row is emptied instead and gets the new counts for
 * free. New envelopes go into empty rows first.
 */
export const envelopes = sqliteTable('envelopes', {
  place: integer().primaryKey(),
  /** How often counts were written. The row with the highest number has the current ones. 0: no counts. */
  counted: integer().notNull(),
  /** As JSON. */
  counts: text().notNull(),
  /** The envelope's id. This and the next two columns are empty in an empty row. */
  id: bytes().notNull(),
  /** The rest of its metadata, as JSON. */
  head: text().notNull(),
  /** The last column, so that reading the metadata does not touch its pages. */
  envelope: bytes().notNull(),
})

/** One row. None if the mailbox was never opened. */
export const owners = sqliteTable('owners', {
  one: integer().primaryKey(),
  strangers: integer({ mode: 'boolean' }).notNull(),
  /** Access keys, one after the other. */
  keys: bytes().notNull(),
})

/** The newest publication and the previous one. All one-time prekeys of a publication share its row, so publishing writes one row. */
export const publications = sqliteTable('publications', {
  number: integer().primaryKey(),
  /** How many one-time prekeys are left. */
  left: integer().notNull(),
  head: bytes().notNull(),
  /** Those prekeys with their ids and paths, each after two bytes of length. The first is given out first. */
  oneTime: bytes().notNull(),
})
