// The prepared SQL statements with which sqlite-store.ts reads and writes the tables of a DHT
// shard. schema.ts describes those tables. A record's *slot* is its kind, as an index into `SLOTS`,
// and a *sweep* deletes a table's rows that are due for deletion, one page at a time.
//
// A *provider* row says that a peer has the content of a key. A peer signs many such keys at once,
// and their rows share the signed header, or *head*, whose `uses` counts them. A *usage* row holds
// how much of its quota one owner has used.

import { and, asc, count, desc, eq, gt, gte, lt, lte, min, sql } from 'drizzle-orm'
import type { SQLiteColumn } from 'drizzle-orm/sqlite-core'
import { SHARD_ROW_BYTES } from '../../protocol/dht/shard/quota.ts'
import { type LookupKind, SLOTS, SLOTS_BY_KIND } from '../../protocol/dht/shard/types.ts'
import { type Database, placeholders, upsert } from '../core/tables.ts'
import { heads, providers, records, states, usages } from './schema.ts'

const { placeholder } = sql

const ANNOUNCEMENT_SLOT = SLOTS.indexOf('announcement')

export function prepareStatements(db: Database) {
  const isOwner = eq(usages.owner, placeholder('owner'))
  return {
    ...recordStatements(db),
    ...providerStatements(db),
    usage: db
      .select({ records: usages.records, bytes: usages.bytes })
      .from(usages)
      .where(isOwner)
      .prepare(),
    setUsage: upsert(db, usages, usages.owner),
    removeUsage: db.delete(usages).where(isOwner).prepare(),
    state: db.select().from(states).prepare(),
    // This table has a single row, whose key is the column `one`.
    setState: upsert(db, states, states.one),
    sweep: {
      records: sweepStatements(db, records, [records.slot, records.key], {
        payload: records.bytes,
        owner: records.owner,
      }),
      providers: sweepStatements(db, providers, [providers.key, providers.peer], {
        payload: providers.path,
        owner: providers.peer,
        head: providers.head,
      }),
    },
  }
}

function recordStatements(db: Database) {
  const { slot, key, expiresAtMs } = records
  // Scans the keys of unexpired announcements from a starting key. Only the upward scan includes
  // that key, so that the two scans never return the same one.
  const scanAnnounced = (direction: 'up' | 'down') =>
    db
      .select({ key })
      .from(records)
      .where(
        and(
          eq(slot, sql.raw(String(ANNOUNCEMENT_SLOT))),
          gte(key, placeholder('low')),
          direction === 'up' ? lte(key, placeholder('high')) : lt(key, placeholder('high')),
          gt(expiresAtMs, placeholder('nowMs')),
        ),
      )
      .orderBy(direction === 'up' ? asc(key) : desc(key))
      .limit(placeholder('limit'))
      .prepare()

  // Finds the records for a key in all the slots that this kind of lookup accepts. Expired rows are
  // left for the caller to filter out. With the time as a parameter, SQLite would plan the
  // statement again for every call.
  const prepareLookup = (kind: LookupKind) => {
    const slotNumbers = SLOTS_BY_KIND[kind].map((name) => SLOTS.indexOf(name))
    const slots = sql.raw(slotNumbers.join(', '))

    return db
      .select({ bytes: records.bytes, expiresAtMs })
      .from(records)
      .where(and(sql`${slot} in (${slots})`, eq(key, placeholder('key'))))
      .orderBy(asc(slot))
      .prepare()
  }

  return {
    record: db
      .select()
      .from(records)
      .where(and(eq(slot, placeholder('slot')), eq(key, placeholder('key'))))
      .prepare(),
    lookups: {
      any: prepareLookup('any'),
      signed: prepareLookup('signed'),
      value: prepareLookup('value'),
    },
    putRecord: upsert(db, records, slot, key),
    announcedUp: scanAnnounced('up'),
    announcedDown: scanAnnounced('down'),
  }
}

function providerStatements(db: Database) {
  const isProviderRow = and(
    eq(providers.key, placeholder('key')),
    eq(providers.peer, placeholder('peer')),
  )
  const isHead = eq(heads.id, placeholder('id'))

  return {
    provider: db.select().from(providers).where(isProviderRow).prepare(),
    providers: db
      .select()
      .from(providers)
      .where(eq(providers.key, placeholder('key')))
      .prepare(),
    putProvider: upsert(db, providers, providers.key, providers.peer),
    removeProvider: db.delete(providers).where(isProviderRow).prepare(),

    head: db.select().from(heads).where(isHead).prepare(),
    putHead: db
      .insert(heads)
      .values(placeholders('id', 'peer', 'uses', 'bytes'))
      .prepare(),
    setUses: db
      .update(heads)
      .set({ uses: sql`${placeholder('uses')}` })
      .where(isHead)
      .prepare(),
    removeHead: db.delete(heads).where(isHead).prepare(),
  }
}

/** The columns that say how much of whose quota a deleted row frees. */
interface QuotaColumns {
  /** The column whose length counts against the quota. */
  readonly payload: SQLiteColumn
  readonly owner: SQLiteColumn
  /** For a provider, the signed head that loses a reference. */
  readonly head?: SQLiteColumn
}

/**
 * Prepares the statements that sweep one page of a table. They find the page's last row, count the
 * rows that stay, and list and delete those whose `endsAtMs` has passed.
 *
 * A page begins after the primary key (`first`, `second`), and ends at (`lastFirst`, `lastSecond`).
 */
function sweepStatements(
  db: Database,
  table: typeof records | typeof providers,
  [first, second]: readonly [SQLiteColumn, SQLiteColumn],
  { payload, ...owners }: QuotaColumns,
) {
  // `first` and `second` are the two columns of the primary key, which SQLite compares as a pair.
  const isAfterCursor = sql`(${first}, ${second}) > (${placeholder('first')}, ${placeholder('second')})`
  const isUpToLastRow = sql`(${first}, ${second}) <= (${placeholder('lastFirst')}, ${placeholder('lastSecond')})`
  const isDue = and(isAfterCursor, isUpToLastRow, lte(table.endsAtMs, placeholder('nowMs')))
  const bytes = sql<number>`length(${payload}) + ${sql.raw(String(SHARD_ROW_BYTES))}`

  return {
    lastRowOfPage: db
      .select({ first, second })
      .from(table)
      .where(isAfterCursor)
      .orderBy(asc(first), asc(second))
      .limit(1)
      .offset(placeholder('skipped'))
      .prepare(),
    countKept: db
      .select({ count: count(), endMs: min(table.endsAtMs) })
      .from(table)
      .where(and(isAfterCursor, isUpToLastRow, gt(table.endsAtMs, placeholder('nowMs'))))
      .prepare(),
    listDue: db
      .select({ ...owners, bytes })
      .from(table)
      .where(isDue)
      .prepare(),
    deleteDue: db.delete(table).where(isDue).prepare(),
  }
}
