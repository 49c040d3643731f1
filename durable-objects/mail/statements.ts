// The SQL statements of a mailbox, prepared once for each object. Preparing one takes four times as long as running it.

import { asc, eq, gt, lt, type Placeholder, sql } from 'drizzle-orm'
import type { Database } from '../core/tables.ts'
import { envelopes, owners, publications } from './schema.ts'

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
    publish: db
      .insert(publications)
      .values(values('number', 'left', 'head', 'oneTime'))
      .prepare(),
    forgetHeads: db
      .delete(publications)
      .where(lt(publications.number, placeholder('before')))
      .prepare(),
    firstOneTime: db
      .select()
      .from(publications)
      .where(gt(publications.left, 0))
      .orderBy(asc(publications.number))
      .limit(1)
      .prepare(),
    takeOneTime: db
      .update(publications)
      .set({ left: sql`${publications.left} - 1`, oneTime: sql`${placeholder('rest')}` })
      .where(eq(publications.number, placeholder('number')))
      .prepare(),
    countOneTime: db
      .select({ left: sql<number | null>`sum(${publications.left})` })
      .from(publications)
      .prepare(),
  }
}
