// A mailbox's storage in SQLite, as used by relay-mailbox.ts. `SqliteEnvelopeStore` holds the
// envelopes (encrypted messages). `SqliteOwnerStore` holds the owner's access rules and prekeys,
// the public keys with which senders start sessions. A *publication* is one upload of prekeys, and
// a *draw* is a sender's request for a prekey. The tables are only created when the owner opens the
// mailbox, so requests to a mailbox that does not exist store nothing.
//
// Cloudflare bills each row written, so the mailbox's counters have no row of their own. Deleting
// envelopes empties one of their rows and leaves the counters in it, and the row with the highest
// `revision` has the current ones.

import { desc, eq, gt, lt, sql } from 'drizzle-orm'
import * as t from '../../protocol/core/base/codec.ts'
import type { Metrics } from '../../protocol/core/edge/metrics.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import type {
  AccessRules,
  EnvelopeEntry,
  EnvelopeStore,
  OwnerStore,
  PrekeyDraw,
  StoredEnvelope,
} from '../../protocol/mail/mailbox/types.ts'
import { type Database, PreparedTables, placeholders, upsert } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { envelopes, owners, publications } from './schema.ts'

/** Prepares the statements that run for every envelope or connection. */
function prepareStatements(db: Database) {
  const { rowId, id, head, envelope } = envelopes
  const atRow = eq(rowId, sql.placeholder('rowId'))
  const counts = {
    revision: sql`${sql.placeholder('revision')}`,
    counts: sql`${sql.placeholder('counts')}`,
  }

  return {
    /** Writes an envelope into a new or empty row, preserving any counters stored there. */
    put: db
      .insert(envelopes)
      .values({ ...placeholders('rowId', 'id', 'head', 'envelope'), revision: 0, counts: '' })
      .onConflictDoUpdate({
        target: rowId,
        set: { id: sql`excluded.id`, head: sql`excluded.head`, envelope: sql`excluded.envelope` },
      })
      .prepare(),
    empty: db
      .update(envelopes)
      .set({ ...counts, id: sql`x''`, head: '', envelope: sql`x''` })
      .where(atRow)
      .prepare(),
    remove: db.delete(envelopes).where(atRow).prepare(),
    entries: db.select({ rowId, revision: envelopes.revision, id, head }).from(envelopes).prepare(),
    envelope: db.select({ envelope }).from(envelopes).where(atRow).prepare(),
    counts: db.select({ counts: envelopes.counts }).from(envelopes).where(atRow).prepare(),
    oneTimeLeft: db
      .select({ left: sql<number>`total(${publications.left})` })
      .from(publications)
      .prepare(),
  }
}

/** Returns the tables that the envelope store and the owner store share. */
export const mailboxTables = (storage: DurableObjectStorage) =>
  new PreparedTables(storage, migrations, prepareStatements)
export type MailboxTables = ReturnType<typeof mailboxTables>

/**
 * Remembers which row holds each envelope. This in-memory index is updated only after a write has
 * succeeded.
 */
export class SqliteEnvelopeStore implements EnvelopeStore {
  readonly #tables: MailboxTables
  /** Row ids, by the `seq` of their envelope. */
  readonly #rowIds = new Map<number, number>()
  readonly #emptyRows: number[] = []
  #lastRowId = 0
  /** The row with the current counters. */
  #countsRow = { rowId: 0, revision: 0 }

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  /**
   * Returns the metadata of all envelopes, oldest first. This also loads the index of rows, so call
   * it before any other method.
   */
  entries(): Iterable<EnvelopeEntry> {
    const entries: EnvelopeEntry[] = []
    this.#emptyRows.length = 0

    for (const row of this.#tables.read()?.entries.all() ?? []) {
      const { rowId, revision, id } = row
      this.#lastRowId = Math.max(this.#lastRowId, rowId)

      if (revision > this.#countsRow.revision) {
        this.#countsRow = { rowId, revision }
      }

      const isEmptyRow = row.head === ''
      if (isEmptyRow) {
        this.#emptyRows.push(rowId)
      } else {
        const entry: EnvelopeEntry = { ...JSON.parse(row.head), id }
        this.#rowIds.set(entry.seq, rowId)
        entries.push(entry)
      }
    }

    return entries.sort((a, b) => a.seq - b.seq)
  }

  insert({ id, envelope, ...metadata }: StoredEnvelope): void {
    if (this.#rowIds.has(metadata.seq)) {
      throw new Error('an envelope with this seq is already stored')
    }

    const rowId = this.#emptyRows[0] ?? this.#lastRowId + 1
    this.#tables.write().put.run({ rowId, id, head: JSON.stringify(metadata), envelope })
    this.#lastRowId = Math.max(this.#lastRowId, rowId)
    this.#emptyRows.shift()
    this.#rowIds.set(metadata.seq, rowId)
  }

  remove(entries: readonly EnvelopeEntry[], counts: Metrics): void {
    // The first row is emptied instead of deleted, so that the same write can store the counters.
    const [rowToEmpty, ...rowsToDelete] = new Set(
      entries.flatMap(({ seq }) => this.#rowIds.get(seq) ?? []),
    )
    if (rowToEmpty === undefined) {
      return
    }

    const countsRow = { rowId: rowToEmpty, revision: this.#countsRow.revision + 1 }
    const { empty, remove } = this.#tables.write()
    const write = () => {
      empty.run({ ...countsRow, counts: JSON.stringify(counts) })
      for (const rowId of rowsToDelete) {
        remove.run({ rowId })
      }
    }

    // A single statement needs no transaction, and the transaction's savepoint would double the
    // statement's cost.
    if (rowsToDelete.length === 0) {
      write()
    } else {
      this.#tables.transaction(write)
    }

    this.#countsRow = countsRow
    this.#emptyRows.push(rowToEmpty)

    for (const { seq } of entries) {
      this.#rowIds.delete(seq)
    }
  }

  counts(): Metrics | undefined {
    const row = this.#tables.read()?.counts.get(this.#countsRow)
    return row && JSON.parse(row.counts)
  }

  envelope({ seq }: EnvelopeEntry): Uint8Array | undefined {
    const rowId = this.#rowIds.get(seq)
    return rowId === undefined ? undefined : this.#tables.read()?.envelope.get({ rowId })?.envelope
  }
}

const ACCESS_KEYS = t.list(t.bytes(ACCESS_KEY_BYTES))
const ONE_TIME_PREKEYS = t.list(t.sized(t.rest))
const DRAWS_KEY = 'draws'
/** By default there are no contacts, and strangers can write with a proof of work. */
const DEFAULT_RULES: AccessRules = { keys: [], strangers: true }

export class SqliteOwnerStore implements OwnerStore {
  readonly #tables: MailboxTables
  readonly #kv: SyncKvStorage
  /** Cached, because every put needs the rules. */
  #rules: AccessRules | undefined

  constructor(tables: MailboxTables, kv: SyncKvStorage) {
    this.#tables = tables
    this.#kv = kv
  }

  get opened(): boolean {
    return this.#storedRules() !== undefined
  }

  open(): void {
    if (!this.opened) {
      this.setAccess(DEFAULT_RULES)
    }
  }

  access(): AccessRules {
    return this.#storedRules() ?? DEFAULT_RULES
  }

  setAccess({ keys, strangers }: AccessRules): void {
    upsert(this.#tables.write().db, owners, owners.one).run({
      one: 1, // The table has a single row, whose key is always 1.
      strangers,
      keys: t.encode(ACCESS_KEYS, keys),
    })

    this.#rules = undefined
  }

  prekeyHead(): Uint8Array | undefined {
    return this.#newestPublication()?.head
  }

  publish(head: Uint8Array, oneTime: readonly Uint8Array[], keepsPrevious: boolean): void {
    const { db } = this.#tables.write()
    const number = (this.#newestPublication()?.number ?? 0) + 1
    const row = { number, left: oneTime.length, head, oneTime: t.encode(ONE_TIME_PREKEYS, oneTime) }
    const oldestRetained = keepsPrevious ? number - 1 : number

    this.#tables.transaction(() => {
      db.delete(publications).where(lt(publications.number, oldestRetained)).run()
      db.insert(publications).values(row).run()
      this.#kv.delete(DRAWS_KEY)
    })
  }

  deletePrekeys(): void {
    this.#tables.read()?.db.delete(publications).run()
  }

  draws(): readonly PrekeyDraw[] {
    return this.#kv.get<PrekeyDraw[]>(DRAWS_KEY) ?? []
  }

  /** Removes and returns the oldest unused one-time prekey, and records the request for it. */
  drawOneTime(draw: PrekeyDraw) {
    const db = this.#tables.read()?.db
    const row = db
      ?.select()
      .from(publications)
      .where(gt(publications.left, 0))
      .orderBy(publications.number)
      .get()

    if (db === undefined || row === undefined) {
      return undefined
    }

    const [oneTime, ...rest] = t.decode(ONE_TIME_PREKEYS, row.oneTime)
    const remaining = {
      left: rest.length,
      oneTime: t.encode(ONE_TIME_PREKEYS, rest, row.oneTime.length),
    }
    db.update(publications).set(remaining).where(eq(publications.number, row.number)).run()
    this.#kv.put(DRAWS_KEY, [...this.draws(), draw])

    return { head: row.head, oneTime: (oneTime as Uint8Array).slice() }
  }

  get oneTimeLeft(): number {
    return this.#tables.read()?.oneTimeLeft.get()?.left ?? 0
  }

  #newestPublication() {
    const { number, head } = publications
    const db = this.#tables.read()?.db

    return db?.select({ number, head }).from(publications).orderBy(desc(number)).limit(1).get()
  }

  #storedRules(): AccessRules | undefined {
    const db = this.#tables.read()?.db
    if (db === undefined) {
      return undefined // The mailbox was never opened, or has been deleted.
    }

    if (this.#rules === undefined) {
      const row = db.select().from(owners).get()
      this.#rules = row && { keys: t.decode(ACCESS_KEYS, row.keys), strangers: row.strangers }
    }

    return this.#rules
  }
}
