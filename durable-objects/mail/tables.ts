// Opens the tables of a mailbox (schema.ts), prepares the statements that run for every envelope or
// connection, and stores what the owner keeps there.

import { desc, eq, gt, lt, sql } from 'drizzle-orm'
import * as t from '../../protocol/core/base/formats/codec.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import type {
  AccessRules,
  OwnerStore,
  PrekeyDraw,
} from '../../protocol/mail/mailbox/owner-store.ts'
import { type Database, PreparedTables, placeholders, upsert } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { envelopes, owners, publications } from './schema.ts'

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

// ---- the owner's access rules and prekeys -------------------------------------------------------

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
      acceptsStrangers: strangers,
      accessKeys: t.encode(ACCESS_KEYS, keys),
    })

    this.#rules = undefined
  }

  newestHead(): Uint8Array | undefined {
    return this.#newestPublication()?.signedPart
  }

  publish(signedPart: Uint8Array, prekeys: readonly Uint8Array[], keepsPrevious: boolean): void {
    const { db } = this.#tables.write()
    const number = (this.#newestPublication()?.number ?? 0) + 1
    const row = {
      number,
      signedPart,
      oneTimeLeft: prekeys.length,
      oneTimePrekeys: t.encode(ONE_TIME_PREKEYS, prekeys),
    }
    const oldestRetained = keepsPrevious ? number - 1 : number

    this.#tables.transaction(() => {
      db.delete(publications).where(lt(publications.number, oldestRetained)).run()
      db.insert(publications).values(row).run()
      this.#kv.delete(DRAWS_KEY)
    })
  }

  deletePrekeys(): void {
    this.#databaseIfCreated?.delete(publications).run()
  }

  draws(): readonly PrekeyDraw[] {
    return this.#kv.get<PrekeyDraw[]>(DRAWS_KEY) ?? []
  }

  /** Removes and returns the oldest unused one-time prekey, and records the request for it. */
  drawOneTime(draw: PrekeyDraw) {
    const db = this.#databaseIfCreated
    const row = db
      ?.select()
      .from(publications)
      .where(gt(publications.oneTimeLeft, 0))
      .orderBy(publications.number)
      .get()

    if (db === undefined || row === undefined) {
      return undefined
    }

    const [prekey, ...rest] = t.decode(ONE_TIME_PREKEYS, row.oneTimePrekeys)
    const bufferCapacity = row.oneTimePrekeys.length
    const remaining = {
      oneTimeLeft: rest.length,
      oneTimePrekeys: t.encode(ONE_TIME_PREKEYS, rest, bufferCapacity),
    }
    db.update(publications).set(remaining).where(eq(publications.number, row.number)).run()
    this.#kv.put(DRAWS_KEY, [...this.draws(), draw])

    // We return a copy, because a view would take the buffer with all other prekeys along.
    return { head: row.signedPart, oneTime: (prekey as Uint8Array).slice() }
  }

  get oneTimeLeft(): number {
    return this.#tables.read()?.countOneTimePrekeys.get()?.total ?? 0
  }

  /** Only `open`, `setAccess` and `publish` create the tables, so other requests store nothing. */
  get #databaseIfCreated(): Database | undefined {
    return this.#tables.read()?.db
  }

  #newestPublication() {
    const { number, signedPart } = publications
    const query = this.#databaseIfCreated?.select({ number, signedPart }).from(publications)

    return query?.orderBy(desc(number)).limit(1).get()
  }

  #storedRules(): AccessRules | undefined {
    const db = this.#databaseIfCreated
    if (db === undefined) {
      return undefined // The mailbox was never opened, or has been deleted.
    }

    if (this.#rules === undefined) {
      const row = db.select().from(owners).get()
      this.#rules = row && {
        keys: t.decode(ACCESS_KEYS, row.accessKeys),
        strangers: row.acceptsStrangers,
      }
    }

    return this.#rules
  }
}
