// The prepared SQL statements with which sqlite-store.ts reads and writes the tables of a DHT
// shard. schema.ts describes those tables, and sweep-statements.ts deletes their old rows.
//
// A record's *slot* is its kind, as an index into `SLOTS`. A *provider* row says that a peer has
// the content of a key. A peer signs many such keys at once, and their rows share one signed
// *head*.

import { and, asc, desc, eq, gt, gte, lt, lte, sql } from 'drizzle-orm'
import { type LookupKind, SLOTS, SLOTS_BY_KIND, type Slot } from '../../protocol/dht/shard/types.ts'
import { type Database, placeholders, upsert } from '../core/tables.ts'
import { heads, providers, records, states, usages } from './schema.ts'
import { prepareSweeps } from './sweep-statements.ts'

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
