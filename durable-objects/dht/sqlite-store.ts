// The storage of a DHT shard in SQLite. The shard's state machine uses it through the `ShardStore`
// interface, which documents the methods. The tables are in schema.ts and the SQL in statements.ts.
// The first write creates the tables, and until then the shard is empty.

import { asc, sum } from 'drizzle-orm'
import * as t from '../../protocol/core/base/formats/codec.ts'
import { NEVER, NO_BYTES } from '../../protocol/core/base/units.ts'
import { bigU64 } from '../../protocol/dht/records/layout.ts'
import {
  type DeletedRow,
  type HeadRow,
  type LookupKind,
  type ProviderId,
  type ProviderRow,
  type RecordId,
  type RecordRow,
  type ShardState,
  type ShardStore,
  type ShardUsage,
  SLOTS,
  type Slot,
  type Split,
  type SweepCursor,
  type SweptRows,
} from '../../protocol/dht/shard/types.ts'
import type { Key } from '../../protocol/dht/types.ts'
import { PreparedTables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { splits, usages } from './schema.ts'
import { prepareStatements } from './statements.ts'

const SINGLE_ROW_ID = 1
const NO_STATE: ShardState = { records: 0, isParentDrained: false, isDrained: false }
const NO_USAGE: ShardUsage = { records: 0, bytes: 0 }
const BEFORE_FIRST_SLOT = -1
/** An upper bound for any column of a primary key. SQLite sorts blobs after all integers. */
const END_OF_TABLE = new Uint8Array(64).fill(0xff)

/** The two columns of a primary key: (slot, key) for a record, and (key, peer) for a provider. */
interface PrimaryKey<Major> {
  readonly major: Major
  readonly minor: Uint8Array
}

interface SweptPage<Major> {
  readonly outcome: Omit<SweptRows, 'next'>
  /** Undefined if the page extends to the end of the table. */
  readonly lastRow: PrimaryKey<Major> | undefined
}

export class SqliteShardStore implements ShardStore {
  readonly #storage: DurableObjectStorage
  readonly #tables

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
    this.#tables = new PreparedTables(storage, migrations, prepareStatements)
  }

  /** The statements, or undefined if the tables have not been created. */
  get #existingTables() {
    return this.#tables.read()
  }

  /** Returns the statements, after creating the tables if necessary. */
  #ensureTables() {
    return this.#tables.write()
  }

  get hasBeenWritten(): boolean {
    return this.#existingTables !== undefined
  }

  get bytes(): number {
    return this.hasBeenWritten ? this.#storage.sql.databaseSize : 0
  }

  atomically<T>(work: () => T): T {
    return this.#tables.transaction(work)
  }

  record(slot: Slot, key: Key): RecordRow | undefined {
    const row = this.#existingTables?.record.get({ slot: SLOTS.indexOf(slot), key })
    return row && { ...row, slot, sequence: t.decode(bigU64, row.sequence) }
  }

  firstLiveRecord(
    key: Key,
    kind: LookupKind,
    nowMs: number,
  ): Pick<RecordRow, 'bytes' | 'expiresAtMs'> | undefined {
    const rows = this.#existingTables?.lookups[kind].all({ key })
    return rows?.find(({ expiresAtMs }) => expiresAtMs > nowMs)
  }

  putRecord(row: RecordRow): void {
    const { slot, sequence, ...rest } = row
    this.#ensureTables().putRecord.run({
      ...rest,
      slot: SLOTS.indexOf(slot),
      sequence: t.encode(bigU64, sequence, 8),
    })
  }

  announcedKeys(from: Key, to: Key, direction: 'up' | 'down', limit: number, nowMs: number): Key[] {
    const statements = this.#existingTables
    if (statements === undefined) {
      return []
    }

    const { announcedUp, announcedDown } = statements
    const rows =
      direction === 'up'
        ? announcedUp.all({ low: from, high: to, limit, nowMs })
        : announcedDown.all({ low: to, high: from, limit, nowMs })

    return rows.map(({ key }) => key)
  }

  provider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    return this.#existingTables?.provider.get({ key, peer })
  }

  providers(key: Key): ProviderRow[] {
    return this.#existingTables?.providers.all({ key }) ?? []
  }

  putProvider(row: ProviderRow): void {
    this.#ensureTables().putProvider.run({ ...row })
  }

  removeProvider(key: Key, peer: Uint8Array): void {
    this.#existingTables?.removeProvider.run({ key, peer })
  }

  head(id: Uint8Array): (HeadRow & { readonly uses: number }) | undefined {
    return this.#existingTables?.head.get({ id })
  }

  putHead(head: HeadRow, uses: number): void {
    this.#ensureTables().putHead.run({ ...head, uses })
  }

  /** A head is deleted once no provider row uses it. */
  setHeadUses(id: Uint8Array, uses: number): void {
    if (uses === 0) {
      this.#existingTables?.removeHead.run({ id })
    } else {
      this.#existingTables?.setHeadUses.run({ id, uses })
    }
  }

  usage(owner: Uint8Array): ShardUsage {
    return this.#existingTables?.usage.get({ owner }) ?? NO_USAGE
  }

  setUsage(owner: Uint8Array, usage: ShardUsage): void {
    if (usage.records === 0 && usage.bytes === 0) {
      this.#existingTables?.removeUsage.run({ owner })
    } else {
      this.#ensureTables().setUsage.run({ owner, ...usage })
    }
  }

  /** Each row is charged to one owner, so this sum is exact, unlike the count in `state()`. */
  countRows(): number {
    const db = this.#existingTables?.db
    const total = db
      ?.select({ records: sum(usages.records) })
      .from(usages)
      .get()
    return Number(total?.records ?? 0)
  }

  state(): ShardState {
    const row = this.#existingTables?.state.get()
    if (row === undefined) {
      return NO_STATE
    }

    const { records, isParentDrained, isDrained } = row
    return { records, isParentDrained, isDrained }
  }

  setState(state: ShardState): void {
    this.#ensureTables().setState.run({ one: SINGLE_ROW_ID, ...state })
  }

  splits(): Split[] {
    return this.#existingTables?.db.select().from(splits).orderBy(asc(splits.prefix)).all() ?? []
  }

  putSplit(split: Split): void {
    const { db } = this.#ensureTables()
    db.insert(splits).values(split).onConflictDoUpdate({ target: splits.prefix, set: split }).run()
  }

  /**
   * Looks at up to `rowsMax` rows after the cursor, and deletes those whose `deleteAtMs` has
   * passed. A whole sweep goes through the records, and then through the providers.
   */
  sweep({ table, after }: SweepCursor, rowsMax: number, nowMs: number): SweptRows {
    return table === 'records'
      ? this.#sweepRecords(after, rowsMax, nowMs)
      : this.#sweepProviders(after, rowsMax, nowMs)
  }

  #sweepRecords(after: RecordId | undefined, rowsMax: number, nowMs: number): SweptRows {
    const from = {
      major: after === undefined ? BEFORE_FIRST_SLOT : SLOTS.indexOf(after.slot),
      minor: after?.key ?? NO_BYTES,
    }
    const { outcome, lastRow } = this.#sweepPage('records', from, rowsMax, nowMs)
    if (lastRow === undefined) {
      return { ...outcome, next: { table: 'providers', after: undefined } }
    }

    const lastRecord = { slot: SLOTS[lastRow.major] as Slot, key: lastRow.minor }
    return { ...outcome, next: { table: 'records', after: lastRecord } }
  }

  #sweepProviders(after: ProviderId | undefined, rowsMax: number, nowMs: number): SweptRows {
    const from = { major: after?.key ?? NO_BYTES, minor: after?.peer ?? NO_BYTES }
    const { outcome, lastRow } = this.#sweepPage('providers', from, rowsMax, nowMs)
    if (lastRow === undefined) {
      return { ...outcome, next: undefined }
    }

    const lastProvider = { key: lastRow.major, peer: lastRow.minor }
    return { ...outcome, next: { table: 'providers', after: lastProvider } }
  }

  /** Sweeps the `rowsMax` rows that follow the primary key `from`. */
  #sweepPage<Major>(
    table: SweepCursor['table'],
    from: PrimaryKey<Major>,
    rowsMax: number,
    nowMs: number,
  ): SweptPage<Major> {
    const statements = this.#existingTables?.sweep[table]
    if (statements === undefined) {
      return { outcome: { deleted: [], keptCount: 0, nextDeleteAtMs: NEVER }, lastRow: undefined }
    }

    // Both tables share the code of their statements, so the rows come back without column types.
    const start = { afterMajor: from.major, afterMinor: from.minor }
    const pageEnd = statements.lastRowOfPage.get({ ...start, lastRowOffset: rowsMax - 1 })
    const lastRow = pageEnd as PrimaryKey<Major> | undefined
    const range = {
      ...start,
      untilMajor: lastRow?.major ?? END_OF_TABLE,
      untilMinor: lastRow?.minor ?? END_OF_TABLE,
      nowMs,
    }

    const kept = statements.countKept.get(range)
    const deleted = statements.listDue.all(range) as DeletedRow[]
    if (deleted.length > 0) {
      statements.deleteDue.run(range)
    }

    const outcome = {
      deleted,
      keptCount: kept?.count ?? 0,
      nextDeleteAtMs: kept?.nextDeleteAtMs ?? NEVER,
    }
    return { outcome, lastRow }
  }
}
