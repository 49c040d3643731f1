// The storage of a mailbox in SQLite. A mailbox that was never opened has no tables, and only
// `open` creates them.

import { type MailCounts, NO_MAIL_COUNTS } from '../../protocol/mail/mailbox/counters.ts'
import {
  ACCESS_KEY_BYTES,
  type AccessRules,
  type EnvelopeHead,
  type EnvelopeStore,
  type OneTimePrekey,
  type OwnerStore,
  type StoredEnvelope,
} from '../../protocol/mail/mailbox/types.ts'
import { deleteEverything } from '../core/storage-events.ts'
import { Tables } from '../core/tables.ts'
import { BatchCache } from './batch-cache.ts'
import {
  EMPTY_BATCH,
  type EnvelopeBatch,
  envelopeIn,
  packHeads,
  splitIntoBatches,
  unpackHeads,
  without,
} from './envelope-batch.ts'
import { EnvelopeRows, type Touched } from './envelope-rows.ts'
import { migrations } from './migrations/index.ts'
import { prepareStatements, type Statements } from './statements.ts'

const SINGLE_ROW_ID = 1
const MANY = Number.POSITIVE_INFINITY

/** The tables, shared by both stores of an object. Undefined before they exist. */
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

  /** Runs several statements as one transaction. A single statement needs none, and a savepoint would double its cost. */
  change(statements: number, work: (statements: Statements) => void): void {
    if (statements === 1) work(this.statements)
    else this.storage.transactionSync(() => work(this.statements))
  }
}

export class SqliteEnvelopeStore implements EnvelopeStore {
  readonly #tables: MailboxTables
  readonly #recent = new BatchCache()
  #rows: EnvelopeRows | undefined

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  heads(): Iterable<EnvelopeHead> {
    const all: EnvelopeHead[] = []
    if (!this.#tables.exist) return all
    const rows = new EnvelopeRows()
    for (const { place, counted, heads: packed } of this.#tables.statements.rows.all()) {
      const heads = unpackHeads(packed)
      rows.found(place, counted, heads)
      for (const head of heads) all.push(head)
    }
    this.#rows = rows
    return all.sort((a, b) => a.seq - b.seq)
  }

  insert(envelopes: readonly StoredEnvelope[]): void {
    if (envelopes.length === 0) return
    if (!this.#tables.exist) this.#tables.make()
    const rows = this.#known()
    const seqs = new Set(envelopes.map(({ seq }) => seq))
    if (seqs.size < envelopes.length || envelopes.some(({ seq }) => rows.placeOf(seq) !== undefined))
      throw new Error('an envelope with this seq is already stored')
    const batches = splitIntoBatches(envelopes)
    const places = rows.places(batches.length)
    this.#tables.change(batches.length, ({ put }) => {
      for (const [at, batch] of batches.entries())
        put.run({ place: places[at] as number, ...columnsOf(batch) })
    })
    rows.used(places)
    for (const [at, { heads }] of batches.entries()) rows.filled(places[at] as number, heads)
  }

  remove(heads: readonly EnvelopeHead[], counts: MailCounts): void {
    if (heads.length === 0 || !this.#tables.exist) return
    const rows = this.#known()
    const touched = rows.touchedBy(heads)
    const { written, deleted } = this.#after(touched)
    const last = written.at(-1)
    if (last === undefined) return
    const note = { counted: rows.counted.number + 1, counts: JSON.stringify(counts) }
    this.#tables.change(touched.length, ({ write, remove }) => {
      for (const row of written)
        write.run({ place: row.place, ...columnsOf(row.batch), ...(row === last ? note : NO_NOTE) })
      for (const place of deleted) remove.run({ place })
    })
    rows.deleted(touched)
    rows.countedIn(last.place)
    if (last.batch.heads.length === 0) rows.emptied(last.place)
    for (const { place, batch } of written) this.#recent.keep(place, batch)
    for (const place of deleted) this.#recent.keep(place, EMPTY_BATCH)
  }

  /** Counts that were added in a later version are 0. */
  counts(): MailCounts | undefined {
    if (!this.#tables.exist) return undefined
    const note = this.#tables.statements.counts.get({ place: this.#known().counted.place })
    if (note === undefined) return undefined
    const counts = JSON.parse(note.counts) as MailCounts
    return { ...NO_MAIL_COUNTS, ...counts, refused: { ...NO_MAIL_COUNTS.refused, ...counts.refused } }
  }

  envelope({ seq }: EnvelopeHead): Uint8Array | undefined {
    const place = this.#tables.exist ? this.#known().placeOf(seq) : undefined
    const batch = place === undefined ? undefined : this.#batch(place)
    return batch && envelopeIn(batch, seq)
  }

  /** Deletes rows without envelopes. One row is written in any case, and gets the new counts. */
  #after(touched: readonly Touched[]): After {
    const written: Written[] = []
    const deleted: number[] = []
    for (const { place, seqs, emptied } of touched) {
      const batch = emptied ? undefined : this.#batch(place)
      if (batch === undefined) deleted.push(place)
      else written.push({ place, batch: without(batch, seqs) })
    }
    const empty = written.length === 0 ? deleted.pop() : undefined
    if (empty !== undefined) written.push({ place: empty, batch: EMPTY_BATCH })
    return { written, deleted }
  }

  #batch(place: number): EnvelopeBatch | undefined {
    const recent = this.#recent.get(place)
    if (recent !== undefined) return recent
    const row = this.#tables.statements.batch.get({ place })
    if (row === undefined) return undefined
    const batch = { heads: unpackHeads(row.heads), envelopes: row.envelopes }
    this.#recent.keep(place, batch)
    return batch
  }

  #known(): EnvelopeRows {
    if (this.#rows === undefined) this.heads()
    return this.#rows as EnvelopeRows
  }
}

interface Written {
  readonly place: number
  readonly batch: EnvelopeBatch
}

interface After {
  readonly written: readonly Written[]
  readonly deleted: readonly number[]
}

const NO_NOTE = { counted: 0, counts: '' }

function columnsOf({ heads, envelopes }: EnvelopeBatch) {
  return { heads: packHeads(heads), envelopes }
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
    if (!this.#tables.exist) this.#tables.make()
    this.setAccess(DEFAULT_RULES)
  }

  access(): AccessRules {
    const rules = this.#rules()
    return rules === 'none' ? DEFAULT_RULES : rules
  }

  setAccess({ keys, strangers }: AccessRules): void {
    const joined = new Uint8Array(keys.length * ACCESS_KEY_BYTES)
    for (const [i, key] of keys.entries()) joined.set(key, i * ACCESS_KEY_BYTES)
    this.#tables.statements.setOwner.run({ one: SINGLE_ROW_ID, strangers, keys: joined })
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
      statements.forgetOneTime.run({ before })
      statements.forgetHeads.run({ before })
      const number = before + 1
      statements.publish.run({ number, head })
      let place = statements.lastPlace.get()?.place ?? 0
      for (const { bytes } of oneTime)
        statements.addOneTime.run({ place: ++place, publication: number, bytes })
    })
  }

  deletePrekeys(): void {
    if (!this.opened) return
    this.#tables.change(MANY, ({ forgetOneTime, forgetHeads }) => {
      forgetOneTime.run({ before: Number.MAX_SAFE_INTEGER })
      forgetHeads.run({ before: Number.MAX_SAFE_INTEGER })
    })
  }

  drawOneTime(): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined {
    const first = this.#tables.exist ? this.#tables.statements.firstOneTime.get() : undefined
    if (first === undefined) return undefined
    this.#tables.statements.takeOneTime.run({ place: first.place })
    return { head: first.head, oneTime: first.bytes }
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

/** The default rules: strangers can write with a proof of work, and there are no contacts. */
const DEFAULT_RULES: AccessRules = { keys: [], strangers: true }

function rulesIn(
  row: { readonly keys: Uint8Array; readonly strangers: boolean } | undefined,
): AccessRules | 'none' {
  if (row === undefined) return 'none'
  const keys: Uint8Array[] = []
  for (let at = 0; at < row.keys.length; at += ACCESS_KEY_BYTES)
    keys.push(row.keys.subarray(at, at + ACCESS_KEY_BYTES))
  return { keys, strangers: row.strangers }
}
