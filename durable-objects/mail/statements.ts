// The SQL statements of a mailbox, prepared once for each object. Preparing one takes four times as long as running it.

import { asc, eq, lt, type Placeholder, sql } from 'drizzle-orm'
import type { Database } from '../core/tables.ts'
import { envelopes, oneTimePrekeys, owners, publications } from './schema.ts'

const { placeholder } = sql

type Placeholders<Name extends string> = { readonly [N in Name]: Placeholder<N> }

/** Placeholders for these columns, filled by name. */
function values<Name extends string>(...names: readonly Name[]): Placeholders<Name> {
  return Object.fromEntries(names.map((name) => [name, placeholder(name)])) as unknown as Placeholders<Name>
}

export type Statements = ReturnType<typeof prepareStatements>

export function prepareStatements(db: Database) {
  return { ...envelopeStatements(db), ...ofOwner(db) }
}

function envelopeStatements(db: Database) {
  const { place, counted, counts, id, head, envelope } = envelopes
  const at = eq(place, placeholder('place'))
  const nothing = sql`x''`
  return {
    heads: db.select({ place, counted, id, head }).from(envelopes).prepare(),
    /** Writes into a new or empty row. Counts in an empty row stay. */
    put: db
      .insert(envelopes)
      .values({ ...values('place', 'id', 'head', 'envelope'), counted: 0, counts: '' })
      .onConflictDoUpdate({
        target: place,
        set: { id: sql`excluded.id`, head: sql`excluded.head`, envelope: sql`excluded.envelope` },
      })
      .prepare(),
    empty: db
      .update(envelopes)
      .set({
        counted: sql`${placeholder('counted')}`,
        counts: sql`${placeholder('counts')}`,
        id: nothing,
        head: '',
        envelope: nothing,
      })
      .where(at)
      .prepare(),
    remove: db.delete(envelopes).where(at).prepare(),
    envelope: db.select({ envelope }).from(envelopes).where(at).prepare(),
    counts: db.select({ counts }).from(envelopes).where(at).prepare(),
  }
}

function ofOwner(db: Database) {
  return {
    owner: db.select({ strangers: owners.strangers, keys: owners.keys }).from(owners).prepare(),
    setOwner: db
      .insert(owners)
      .values(values('one', 'strangers', 'keys'))
      .onConflictDoUpdate({
        target: owners.one,
        set: { strangers: sql`excluded.strangers`, keys: sql`excluded.keys` },
      })
      .prepare(),

    publication: db
      .select({ number: publications.number, head: publications.head })
      .from(publications)
      .orderBy(sql`${publications.number} desc`)
      .limit(1)
      .prepare(),
    publish: db.insert(publications).values(values('number', 'head')).prepare(),
    forgetHeads: db
      .delete(publications)
      .where(lt(publications.number, placeholder('before')))
      .prepare(),
    forgetOneTime: db
      .delete(oneTimePrekeys)
      .where(lt(oneTimePrekeys.publication, placeholder('before')))
      .prepare(),
    lastPlace: db
      .select({ place: sql<number>`coalesce(max(${oneTimePrekeys.place}), 0)` })
      .from(oneTimePrekeys)
      .prepare(),
    addOneTime: db
      .insert(oneTimePrekeys)
      .values(values('place', 'publication', 'bytes'))
      .prepare(),
    firstOneTime: db
      .select({ place: oneTimePrekeys.place, bytes: oneTimePrekeys.bytes, head: publications.head })
      .from(oneTimePrekeys)
      .innerJoin(publications, eq(publications.number, oneTimePrekeys.publication))
      .orderBy(asc(oneTimePrekeys.place))
      .limit(1)
      .prepare(),
    takeOneTime: db
      .delete(oneTimePrekeys)
      .where(eq(oneTimePrekeys.place, placeholder('place')))
      .prepare(),
    countOneTime: db.select({ left: sql<number>`count(*)` }).from(oneTimePrekeys).prepare(),
  }
}
