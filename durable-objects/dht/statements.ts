// The prepared SQL statements with which sqlite-store.ts reads, writes and sweeps the tables of a
// shard (schema.ts). A record's slot is stored as an index into `SLOTS`.

import { and, asc, count, desc, eq, gt, gte, lt, lte, min, sql } from 'drizzle-orm'
import type { SQLiteColumn } from 'drizzle-orm/sqlite-core'
import { SHARD_ROW_BYTES } from '../../protocol/dht/shard/quota.ts'
import { type LookupKind, SLOTS, SLOTS_BY_KIND, type Slot } from '../../protocol/dht/shard/types.ts'
import { type Database, placeholders, upsert } from '../core/tables.ts'
import { heads, providers, records, states, usages } from './schema.ts'

const { placeholder } = sql

/** Returns a condition that a record is in one of these slots, with the numbers as SQL literals. */
function isInSlots(slots: readonly Slot[]) {
  const numbers = slots.map((slot) => SLOTS.indexOf(slot))
  return sql`${records.slot} in (${sql.raw(numbers.join(', '))})`
}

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
    sweep: prepareSweeps(db),
  }
}

function recordStatements(db: Database) {
  const { slot, key, expiresAtMs } = records

  // Lists the ids of the peers that have announced themselves. Going up, the scan starts at `low`
  // and covers [low, high]. Going down, it starts below `high` and covers [low, high).
  const scanAnnounced = (direction: 'up' | 'down') =>
    db
      .select({ key })
      .from(records)
      .where(
        and(
          isInSlots(['announcement']),
          gte(key, placeholder('low')),
          direction === 'up' ? lte(key, placeholder('high')) : lt(key, placeholder('high')),
          gt(expiresAtMs, placeholder('nowMs')),
        ),
      )
      .orderBy(direction === 'up' ? asc(key) : desc(key))
      .limit(placeholder('limit'))
      .prepare()

  // Finds a key's records in the slots that this kind of lookup accepts, including expired ones.
  // The caller checks the expiry, which saves SQLite from planning this again for every `get`.
  const prepareLookup = (kind: LookupKind) =>
    db
      .select({ bytes: records.bytes, expiresAtMs })
      .from(records)
      .where(and(isInSlots(SLOTS_BY_KIND[kind]), eq(key, placeholder('key'))))
      .orderBy(asc(slot))
      .prepare()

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
    setHeadUses: db
      .update(heads)
      .set({ uses: sql`${placeholder('uses')}` })
      .where(isHead)
      .prepare(),
    removeHead: db.delete(heads).where(isHead).prepare(),
  }
}

// ---- sweeps -------------------------------------------------------------------------------------

/**
 * Both swept tables have a primary key of two columns, which are called `major` and `minor` here.
 * SQLite compares them as a pair. A page covers the keys with `after < key <= until`.
 */
interface SweptColumns {
  readonly major: SQLiteColumn
  readonly minor: SQLiteColumn
  /** The column whose length counts against a quota. */
  readonly payload: SQLiteColumn
  /** The columns that say whose quota that is, and which shared row a provider refers to. */
  readonly references: { readonly owner: SQLiteColumn; readonly head?: SQLiteColumn }
}

function prepareSweeps(db: Database) {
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
