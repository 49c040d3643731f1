// A shard's SQL statements. They are prepared once per object, because preparing a statement takes four times as long as
// running it.

import {
  and,
  asc,
  count,
  desc,
  eq,
  getTableColumns,
  gt,
  gte,
  lt,
  lte,
  min,
  type Placeholder,
  sql,
  sum,
} from 'drizzle-orm'
import type { SQLiteColumn, SQLiteTable } from 'drizzle-orm/sqlite-core'
import { SHARD_ROW_BYTES } from '../../protocol/dht/shard/quota.ts'
import { type LookupKind, SLOTS, SLOTS_OF } from '../../protocol/dht/shard/types.ts'
import type { Database } from '../core/tables.ts'
import { heads, providers, records, splits, states, usages } from './schema.ts'

const { placeholder } = sql

/** Placeholders for all columns of a table, filled by name. */
function values<Columns extends object>(columns: Columns): { [Name in keyof Columns]: Placeholder } {
  const names = Object.keys(columns)
  return Object.fromEntries(names.map((name) => [name, placeholder(name)])) as never
}

/** Inserts a row, or overwrites all columns except the key if the row exists. */
function upsert(db: Database, table: SQLiteTable, ...key: SQLiteColumn[]) {
  const columns = getTableColumns(table)
  const snake = (name: string) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  const updated = Object.entries(columns).filter(([, column]) => !key.includes(column))
  const set = Object.fromEntries(updated.map(([name]) => [name, sql.raw(`excluded.${snake(name)}`)]))
  return db.insert(table).values(values(columns)).onConflictDoUpdate({ target: key, set }).prepare()
}

export type Statements = ReturnType<typeof prepareStatements>

const ANNOUNCEMENT = SLOTS.indexOf('announcement')

export function prepareStatements(db: Database) {
  return {
    ...recordStatements(db),
    ...providerStatements(db),
    ...otherStatements(db),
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
  const announced = (way: 'up' | 'down') =>
    db
      .select({ key })
      .from(records)
      .where(
        and(
          eq(slot, sql.raw(String(ANNOUNCEMENT))),
          gte(key, placeholder('low')),
          way === 'up' ? lte(key, placeholder('high')) : lt(key, placeholder('high')),
          gt(expiresAtMs, placeholder('nowMs')),
        ),
      )
      .orderBy(way === 'up' ? asc(key) : desc(key))
      .limit(placeholder('limit'))
      .prepare()
  // The slots are inlined as constants. The caller filters out expired rows, because SQLite would re-plan the statement for
  // every bound timestamp.
  const look = (of: LookupKind) => {
    const places = sql.raw(SLOTS_OF[of].map((each) => SLOTS.indexOf(each)).join(', '))
    return db
      .select({ bytes: records.bytes, expiresAtMs })
      .from(records)
      .where(and(sql`${slot} in (${places})`, eq(key, placeholder('key'))))
      .orderBy(asc(slot))
      .prepare()
  }
  return {
    record: db
      .select()
      .from(records)
      .where(and(eq(slot, placeholder('slot')), eq(key, placeholder('key'))))
      .prepare(),
    looks: { any: look('any'), signed: look('signed'), value: look('value') },
    putRecord: upsert(db, records, slot, key),
    announcedUp: announced('up'),
    announcedDown: announced('down'),
  }
}

function providerStatements(db: Database) {
  const isSingleRow = and(eq(providers.key, placeholder('key')), eq(providers.peer, placeholder('peer')))
  const isHead = eq(heads.id, placeholder('id'))
  return {
    provider: db.select().from(providers).where(isSingleRow).prepare(),
    providers: db
      .select()
      .from(providers)
      .where(eq(providers.key, placeholder('key')))
      .prepare(),
    putProvider: upsert(db, providers, providers.key, providers.peer),
    removeProvider: db.delete(providers).where(isSingleRow).prepare(),

    head: db.select().from(heads).where(isHead).prepare(),
    putHead: db
      .insert(heads)
      .values(values(getTableColumns(heads)))
      .prepare(),
    setUses: db
      .update(heads)
      .set({ uses: sql`${placeholder('uses')}` })
      .where(isHead)
      .prepare(),
    removeHead: db.delete(heads).where(isHead).prepare(),
  }
}

function otherStatements(db: Database) {
  const isOwner = eq(usages.owner, placeholder('owner'))
  return {
    usage: db.select({ records: usages.records, bytes: usages.bytes }).from(usages).where(isOwner).prepare(),
    setUsage: upsert(db, usages, usages.owner),
    owned: db
      .select({ records: sum(usages.records) })
      .from(usages)
      .prepare(),
    removeUsage: db.delete(usages).where(isOwner).prepare(),
    state: db.select().from(states).prepare(),
    setState: upsert(db, states, states.one),
    splits: db.select().from(splits).orderBy(asc(splits.prefix)).prepare(),
    putSplit: upsert(db, splits, splits.prefix),
  }
}

/** Statements for sweeping one page of a table: find its last row, count the rows that stay, and list and delete the rest. */
function sweepStatements(
  db: Database,
  table: typeof records | typeof providers,
  [first, second]: readonly [SQLiteColumn, SQLiteColumn],
  {
    payload,
    ...owners
  }: { readonly payload: SQLiteColumn; readonly owner: SQLiteColumn; readonly head?: SQLiteColumn },
) {
  const isAfter = sql`(${first}, ${second}) > (${placeholder('first')}, ${placeholder('second')})`
  const isUpTo = sql`(${first}, ${second}) <= (${placeholder('lastFirst')}, ${placeholder('lastSecond')})`
  const isDue = and(isAfter, isUpTo, lte(table.endsAtMs, placeholder('nowMs')))
  const bytes = sql<number>`length(${payload}) + ${sql.raw(String(SHARD_ROW_BYTES))}`
  return {
    last: db
      .select({ first, second })
      .from(table)
      .where(isAfter)
      .orderBy(asc(first), asc(second))
      .limit(1)
      .offset(placeholder('skipped'))
      .prepare(),
    left: db
      .select({ count: count(), endMs: min(table.endsAtMs) })
      .from(table)
      .where(and(isAfter, isUpTo, gt(table.endsAtMs, placeholder('nowMs'))))
      .prepare(),
    gone: db
      .select({ ...owners, bytes })
      .from(table)
      .where(isDue)
      .prepare(),
    remove: db.delete(table).where(isDue).prepare(),
  }
}
