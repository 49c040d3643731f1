// The tables of a mailbox. `npm run migrations` generates the SQL in migrations/ from this file,
// and a test checks that they match.
//
// Cloudflare bills for rows written, so there are no secondary indexes, and the mailbox's event
// counts (how many envelopes it has delivered, refused and so on) have no row of their own.
//
// The primary key is SQLite's rowid. `WITHOUT ROWID` writes the same
// number of rows, but its inner nodes hold whole rows: inserting 4,000 envelopes of 4 KiB took 1.6
// to 2 times as long (three rounds, workerd 1.20261023.1).

import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
import { bytes } from '../core/tables.ts'

/**
 * One row per envelope. Deleting a row would be billed as a write, so we empty the row instead, and
 * store the latest event counts in that row with the same write. New envelopes reuse empty rows
 * first.
 */
export const envelopes = sqliteTable('envelopes', {
  rowId: integer().primaryKey(),
  /**
   * The revision of `eventCounts`, or 0 if the row holds none. The row with the highest revision
   * has the current counts.
   */
  revision: integer().notNull(),
  /** The event counts of the whole mailbox, as a JSON object with a number for each event. */
  eventCounts: text('counts').notNull(),
  /** The envelope's id. In an unused row, this column and the next two are empty. */
  id: bytes().notNull(),
  /** The envelope's sequence number, priority, size, times and kind of sender, as JSON. */
  metadata: text('head').notNull(),
  /** This column comes last, so that reading the metadata does not load the envelope's pages. */
  envelope: bytes().notNull(),
})

/** The owner's access rules, in a single row. The row exists once the mailbox has been opened. */
export const owners = sqliteTable('owners', {
  /** Always 1, so that there is a single row. */
  one: integer().primaryKey(),
  /** Whether senders without an access key may write, by doing a proof of work. */
  acceptsStrangers: integer('strangers', { mode: 'boolean' }).notNull(),
  /** The 32-byte secrets with which contacts prove that they may write, concatenated. */
  accessKeys: bytes('keys').notNull(),
})

/**
 * The two most recent publications of prekeys. All one-time prekeys of a publication share its row,
 * so publishing writes one row.
 */
export const publications = sqliteTable('publications', {
  /** Counts the publications, so the newest has the highest number. */
  number: integer().primaryKey(),
  oneTimeLeft: integer('left').notNull(),
  /** The part that every sender gets: the shared prekey, with the owner's signature. */
  signedPart: bytes('head').notNull(),
  /**
   * The remaining one-time prekeys in the order they are handed out, each preceded by its length in
   * two bytes.
   */
  oneTimePrekeys: bytes('one_time').notNull(),
})
