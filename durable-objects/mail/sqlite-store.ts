// A mailbox's storage in SQLite. The tables are only created when the owner opens the mailbox, so requests to
// other mailboxes store nothing.

import { asc, eq, gt, lt, type Placeholder, sql } from 'drizzle-orm'
import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import { type MailCounts, NO_MAIL_COUNTS } from '../../protocol/mail/mailbox/counters.ts'
import type {
  AccessRules,
  EnvelopeHead,
  EnvelopeStore,
  OneTimePrekey,
  OwnerStore,
  StoredEnvelope,
} from '../../protocol/mail/mailbox/types.ts'
import { deleteEverything } from '../core/storage-events.ts'
import { type Database, Tables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { envelopes, owners, publications } from './schema.ts'

// The SQL statements are prepared once per object, because preparing one takes four times as long as running
// it.

const { placeholder } = sql

type Placeholders<Name extends string> = { readonly [N in Name]: Placeholder<N> }

/** Placeholders for these columns, filled by name. */
function values<Name extends string>(...names: readonly Name[]): Placeholders<Name> {
  return Object.fromEntries(names.map((name) => [name, placeholder(name)])) as unknown as Placeholders<Name>
}

type Statements = ReturnType<typeof prepareStatements>

function prepareStatements(db: Database) {
  return { ...envelopeStatements(db), ...ownerStatements(db) }
}

function envelopeStatements(db: Database) {
  const { place, counted, counts, id, head, envelope } = envelopes
  const at = eq(place, placeholder('place'))
  const nothing = sql`x''`
  return {
    heads: db.select({ place, counted, id, head }).from(envelopes).prepare(),
    /** Writes an envelope into a new or empty row, preserving any counters stored there. */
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

function ownerStatements(db: Database) {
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
    deletePublications: db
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

const SINGLE_ROW_ID = 1
const ACCESS_KEYS = t.list(t.bytes(ACCESS_KEY_BYTES))
const MANY = Number.POSITIVE_INFINITY

/** The tables, shared by the envelope store and the owner store. */
export class MailboxTables {
  readonly storage: DurableObjectStorage
  readonly #tables: Tables
  #statements: Statements | undefined

  constructor(storage: DurableObjectStorage) {
    this.storage = storage
    this.#tables = new Tables(storage, migrations)
    if (this.#tables.read() !== undefined) this.make()
  }

  get exist(): boolean {
    return this.#statements !== undefined
  }

  make(): void {
    this.#statements ??= prepareStatements(this.#tables.write())
  }

  async deleteAll(): Promise<void> {
    await deleteEverything(this.storage)
    this.#statements = undefined
  }

  get statements(): Statements {
    if (this.#statements === undefined) throw new Error('the mailbox is not open')
    return this.#statements
  }

  /**
   * Runs the statements in a transaction. A single statement runs without one, because the savepoint would
   * double its cost.
   */
  change(statements: number, work: (statements: Statements) => void): void {
    if (statements === 1) work(this.statements)
    else this.storage.transactionSync(() => work(this.statements))
  }
}

/**
 * An in-memory map of the envelopes table. It is loaded once, and only updated after a write has succeeded.
 */
interface RowIndex {
  readonly bySeq: Map<number, number>
  readonly empty: number[]
  last: number
  /** The row with the newest counts. */
  newest: { readonly place: number; readonly counted: number }
}

export class SqliteEnvelopeStore implements EnvelopeStore {
  readonly #tables: MailboxTables
  #loaded: RowIndex | undefined

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  heads(): Iterable<EnvelopeHead> {
    const all: EnvelopeHead[] = []
    const index: RowIndex = { bySeq: new Map(), empty: [], last: 0, newest: { place: 0, counted: 0 } }
    for (const { place, counted, id, head } of this.#tables.exist
      ? this.#tables.statements.heads.all()
      : []) {
      index.last = Math.max(index.last, place)
      if (counted > index.newest.counted) index.newest = { place, counted }
      if (head === '') index.empty.push(place)
      else {
        const stored: EnvelopeHead = { ...JSON.parse(head), id }
        index.bySeq.set(stored.seq, place)
        all.push(stored)
      }
    }
    this.#loaded = index
    return all.sort((a, b) => a.seq - b.seq)
  }

  insert({ id, envelope, ...head }: StoredEnvelope): void {
    this.#tables.make()
    const index = this.#index
    if (index.bySeq.has(head.seq)) throw new Error('an envelope with this seq is already stored')
    const place = index.empty[0] ?? index.last + 1
    this.#tables.statements.put.run({ place, id, head: JSON.stringify(head), envelope })
    index.last = Math.max(index.last, place)
    index.empty.shift()
    index.bySeq.set(head.seq, place)
  }

  remove(heads: readonly EnvelopeHead[], counts: MailCounts): void {
    const index = this.#index
    const [emptied, ...deleted] = new Set(heads.flatMap(({ seq }) => index.bySeq.get(seq) ?? []))
    if (emptied === undefined) return
    const newest = { place: emptied, counted: index.newest.counted + 1 }
    this.#tables.change(1 + deleted.length, ({ empty, remove }) => {
      empty.run({ ...newest, counts: JSON.stringify(counts) })
      for (const place of deleted) remove.run({ place })
    })
    index.newest = newest
    index.empty.push(emptied)
    for (const { seq } of heads) index.bySeq.delete(seq)
  }

  /** Counters that were introduced after the row was written default to 0. */
  counts(): MailCounts | undefined {
    const { place, counted } = this.#index.newest
    const row = counted === 0 ? undefined : this.#tables.statements.counts.get({ place })
    if (row === undefined) return undefined
    const counts = JSON.parse(row.counts) as MailCounts
    return { ...NO_MAIL_COUNTS, ...counts, refused: { ...NO_MAIL_COUNTS.refused, ...counts.refused } }
  }

  envelope({ seq }: EnvelopeHead): Uint8Array | undefined {
    const place = this.#index.bySeq.get(seq)
    return place === undefined ? undefined : this.#tables.statements.envelope.get({ place })?.envelope
  }

  get #index(): RowIndex {
    if (this.#loaded === undefined) this.heads()
    return this.#loaded as RowIndex
  }
}

export class SqliteOwnerStore implements OwnerStore {
  readonly #tables: MailboxTables
  /** Cached, because every put needs it. */
  #row: AccessRules | 'none' | undefined

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  get opened(): boolean {
    return this.#rules() !== 'none'
  }

  open(): void {
    if (this.opened) return
    this.#tables.make()
    this.setAccess(DEFAULT_RULES)
  }

  access(): AccessRules {
    const rules = this.#rules()
    return rules === 'none' ? DEFAULT_RULES : rules
  }

  setAccess({ keys, strangers }: AccessRules): void {
    this.#tables.statements.setOwner.run({ one: SINGLE_ROW_ID, strangers, keys: t.encode(ACCESS_KEYS, keys) })
    this.#row = undefined
  }

  prekeyHead(): Uint8Array | undefined {
    return this.opened ? this.#tables.statements.publication.get()?.head : undefined
  }

  publish(head: Uint8Array, oneTime: readonly OneTimePrekey[]): void {
    if (new Set(oneTime.map(({ id }) => id)).size < oneTime.length)
      throw new Error('duplicate one-time prekey')
    this.#tables.change(MANY, (statements) => {
      const before = statements.publication.get()?.number ?? 0
      statements.deletePublications.run({ before })
      const packed = new Writer(oneTime.reduce((sum, { bytes }) => sum + 2 + bytes.length, 0))
      for (const { bytes } of oneTime) packed.u16(bytes.length).bytes(bytes)
      statements.publish.run({ number: before + 1, left: oneTime.length, head, oneTime: packed.done() })
    })
  }

  deletePrekeys(): void {
    if (this.opened) this.#tables.statements.deletePublications.run({ before: Number.MAX_SAFE_INTEGER })
  }

  drawOneTime(): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined {
    const first = this.#tables.exist ? this.#tables.statements.firstOneTime.get() : undefined
    if (first === undefined) return undefined
    const packed = new Reader(first.oneTime)
    const oneTime = packed.bytes(packed.u16()).slice()
    this.#tables.statements.takeOneTime.run({
      number: first.number,
      rest: first.oneTime.slice(2 + oneTime.length),
    })
    return { head: first.head, oneTime }
  }

  get oneTimeLeft(): number {
    return this.opened ? (this.#tables.statements.countOneTime.get()?.left ?? 0) : 0
  }

  #rules(): AccessRules | 'none' {
    if (!this.#tables.exist) this.#row = undefined
    this.#row ??= this.#tables.exist ? rulesIn(this.#tables.statements.owner.get()) : 'none'
    return this.#row
  }
}

/** By default there are no contacts, and strangers can write with a proof of work. */
const DEFAULT_RULES: AccessRules = { keys: [], strangers: true }

function rulesIn(
  row: { readonly keys: Uint8Array; readonly strangers: boolean } | undefined,
): AccessRules | 'none' {
  if (row === undefined) return 'none'
  return { keys: t.decode(ACCESS_KEYS, row.keys), strangers: row.strangers }
}
