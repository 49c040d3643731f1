// The storage of a mailbox in SQLite. A mailbox that was never opened has no tables, and only
// `open` creates them.

import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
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

/** Where things are in the table of envelopes. It is read once, and changed only after a write has succeeded. */
interface Places {
  readonly bySeq: Map<number, number>
  readonly empty: number[]
  last: number
  /** The row with the newest counts. */
  newest: { readonly place: number; readonly counted: number }
}

export class SqliteEnvelopeStore implements EnvelopeStore {
  readonly #tables: MailboxTables
  #loaded: Places | undefined

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  heads(): Iterable<EnvelopeHead> {
    const all: EnvelopeHead[] = []
    const places: Places = { bySeq: new Map(), empty: [], last: 0, newest: { place: 0, counted: 0 } }
    for (const { place, counted, id, head } of this.#tables.exist
      ? this.#tables.statements.heads.all()
      : []) {
      places.last = Math.max(places.last, place)
      if (counted > places.newest.counted) places.newest = { place, counted }
      if (head === '') places.empty.push(place)
      else {
        const stored: EnvelopeHead = { ...JSON.parse(head), id }
        places.bySeq.set(stored.seq, place)
        all.push(stored)
      }
    }
    this.#loaded = places
    return all.sort((a, b) => a.seq - b.seq)
  }

  insert(envelopes: readonly StoredEnvelope[]): void {
    if (envelopes.length === 0) return
    this.#tables.make()
    const places = this.#places
    const seqs = new Set(envelopes.map(({ seq }) => seq))
    if (seqs.size < envelopes.length || envelopes.some(({ seq }) => places.bySeq.has(seq)))
      throw new Error('an envelope with this seq is already stored')
    let { last } = places
    const rows = envelopes.map((stored, at) => ({ stored, place: places.empty[at] ?? ++last }))
    this.#tables.change(rows.length, ({ put }) => {
      for (const { stored, place } of rows) {
        const { id, envelope, ...head } = stored
        put.run({ place, id, head: JSON.stringify(head), envelope })
      }
    })
    places.last = last
    places.empty.splice(0, rows.length)
    for (const { stored, place } of rows) places.bySeq.set(stored.seq, place)
  }

  remove(heads: readonly EnvelopeHead[], counts: MailCounts): void {
    const places = this.#places
    const [emptied, ...deleted] = new Set(heads.flatMap(({ seq }) => places.bySeq.get(seq) ?? []))
    if (emptied === undefined) return
    const newest = { place: emptied, counted: places.newest.counted + 1 }
    this.#tables.change(1 + deleted.length, ({ empty, remove }) => {
      empty.run({ ...newest, counts: JSON.stringify(counts) })
      for (const place of deleted) remove.run({ place })
    })
    places.newest = newest
    places.empty.push(emptied)
    for (const { seq } of heads) places.bySeq.delete(seq)
  }

  /** Counts that were added in a later version are 0. */
  counts(): MailCounts | undefined {
    const { place, counted } = this.#places.newest
    const row = counted === 0 ? undefined : this.#tables.statements.counts.get({ place })
    if (row === undefined) return undefined
    const counts = JSON.parse(row.counts) as MailCounts
    return { ...NO_MAIL_COUNTS, ...counts, refused: { ...NO_MAIL_COUNTS.refused, ...counts.refused } }
  }

  envelope({ seq }: EnvelopeHead): Uint8Array | undefined {
    const place = this.#places.bySeq.get(seq)
    return place === undefined ? undefined : this.#tables.statements.envelope.get({ place })?.envelope
  }

  get #places(): Places {
    if (this.#loaded === undefined) this.heads()
    return this.#loaded as Places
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
      statements.forgetHeads.run({ before })
      const packed = new Writer(oneTime.reduce((sum, { bytes }) => sum + 2 + bytes.length, 0))
      for (const { bytes } of oneTime) packed.u16(bytes.length).bytes(bytes)
      statements.publish.run({ number: before + 1, left: oneTime.length, head, oneTime: packed.done() })
    })
  }

  deletePrekeys(): void {
    if (this.opened) this.#tables.statements.forgetHeads.run({ before: Number.MAX_SAFE_INTEGER })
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
