// Opens the tables of a mailbox (schema.ts), and prepares the statements that run for every
// envelope or connection.
//
// The mailbox's event counts (how many envelopes it has delivered, refused and so on) have no row
// of their own, because Cloudflare bills for each row written. Removing an envelope costs a write
// anyway, so we empty its row instead of deleting it, and store the counts there with that write.

import { eq, sql } from 'drizzle-orm'
import { type Database, PreparedTables, placeholders } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { envelopes, publications } from './schema.ts'

function prepareStatements(db: Database) {
  const { rowId, revision, eventCounts, id, metadata, envelope } = envelopes
  const atRow = eq(rowId, sql.placeholder('rowId'))

  return {
    /** Writes an envelope into a new or empty row, preserving any event counts stored there. */
    putEnvelope: db
      .insert(envelopes)
      .values({
        ...placeholders('rowId', 'id', 'metadata', 'envelope'),
        revision: 0,
        eventCounts: '',
      })
      .onConflictDoUpdate({
        target: rowId,
        // `excluded` is SQLite's name for the new row. The metadata's column is called `head`.
        set: {
          id: sql`excluded.id`,
          metadata: sql`excluded.head`,
          envelope: sql`excluded.envelope`,
        },
      })
      .prepare(),

    /** Clears a row's envelope, and leaves the mailbox's latest event counts in that row. */
    emptyRow: db
      .update(envelopes)
      .set({
        revision: sql`${sql.placeholder('revision')}`,
        eventCounts: sql`${sql.placeholder('eventCounts')}`,
        id: sql`x''`,
        metadata: '',
        envelope: sql`x''`,
      })
      .where(atRow)
      .prepare(),

    deleteRow: db.delete(envelopes).where(atRow).prepare(),
    listRows: db.select({ rowId, revision, id, metadata }).from(envelopes).prepare(),
    getEnvelope: db.select({ envelope }).from(envelopes).where(atRow).prepare(),
    getEventCounts: db.select({ eventCounts }).from(envelopes).where(atRow).prepare(),
    countOneTimePrekeys: db
      .select({ total: sql<number>`total(${publications.oneTimeLeft})` })
      .from(publications)
      .prepare(),
  }
}

/** Returns the tables that the envelope store and the owner store share. */
export const mailboxTables = (storage: DurableObjectStorage) =>
  new PreparedTables(storage, migrations, prepareStatements)
export type MailboxTables = ReturnType<typeof mailboxTables>
