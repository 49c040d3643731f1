// The storage of a DHT shard in SQLite. The shard's state machine uses it through the `ShardStore`
// interface, which documents the methods. The tables are in schema.ts and the SQL in statements.ts.
// The first write creates the tables. Until then, `#tables.read()` returns undefined and the shard
// is empty.
//
// A record's *slot* is its kind, such as a value or an announcement, and is stored as an index into
// `SLOTS`. A *provider* is a peer that offers the content for a key, and a *head* is the signed
// part of a provider's list of keys.

import { asc, sum } from 'drizzle-orm'
import * as t from '../../protocol/core/base/codec.ts'
import { NEVER, NO_BYTES } from '../../protocol/core/base/units.ts'
import { bigU64 } from '../../protocol/dht/records/layout.ts'
import type {
  HeadRow,
  LookupKind,
  ProviderRow,
  RecordRow,
  ShardState,
  ShardStore,
  ShardUsage,
  Slot,
  Split,
  SweepCursor,
  Swept,
} from '../../protocol/dht/shard/types.ts'
import { SLOTS } from '../../protocol/dht/shard/types.ts'
import type { Key } from '../../protocol/dht/types.ts'
import { PreparedTables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { splits, usages } from './schema.ts'
import { prepareStatements } from './statements.ts'

const SINGLE_ROW_ID = 1
const NO_STATE: ShardState = { records: 0, isParentDrained: false, isDrained: false }
const NO_USAGE: ShardUsage = { records: 0, bytes: 0 }
const BEFORE_FIRST_SLOT = -1
/** Sorts after every key, and also after every slot, because SQLite orders blobs after integers. */
const LAST_BYTES = new Uint8Array(64).fill(0xff)

export class SqliteShardStore implements ShardStore {
  readonly #storage: DurableObjectStorage
  readonly #tables

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
    this.#tables = new PreparedTables(storage, migrations, prepareStatements)
  }

  get exists(): boolean {
    return this.#tables.read() !== undefined
  }

  get bytes(): number {
    return this.exists ? this.#storage.sql.databaseSize : 0
  }

  atomically<T>(work: () => T): T {
    return this.#tables.transaction(work)
  }

  record(slot: Slot, key: Key): RecordRow | undefined {
    const row = this.#tables.read()?.record.get({ slot: SLOTS.indexOf(slot), key })
    return row && { ...row, slot, sequence: t.decode(bigU64, row.sequence) }
  }

  live(
    key: Key,
    of: LookupKind,
    nowMs: number,
  ): Pick<RecordRow, 'bytes' | 'expiresAtMs'> | undefined {
    const rows = this.#tables.read()?.lookups[of].all({ key })
    return rows?.find(({ expiresAtMs }) => expiresAtMs > nowMs)
  }

  putRecord(row: RecordRow): void {
    const { slot, sequence, ...rest } = row
    this.#tables.write().putRecord.run({
      ...rest,
      slot: SLOTS.indexOf(slot),
      sequence: t.encode(bigU64, sequence, 8),
    })
  }

  announced(from: Key, to: Key, direction: 'up' | 'down', limit: number, nowMs: number): Key[] {
    const statements = this.#tables.read()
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
    return this.#tables.read()?.provider.get({ key, peer })
  }

  providers(key: Key): ProviderRow[] {
    return this.#tables.read()?.providers.all({ key }) ?? []
  }

  putProvider(row: ProviderRow): void {
    this.#tables.write().putProvider.run({ ...row })
  }

  removeProvider(key: Key, peer: Uint8Array): void {
    this.#tables.read()?.removeProvider.run({ key, peer })
  }

  head(id: Uint8Array): (HeadRow & { readonly uses: number }) | undefined {
    return this.#tables.read()?.head.get({ id })
  }

  putHead(head: HeadRow, uses: number): void {
    this.#tables.write().putHead.run({ ...head, uses })
  }

  setUses(id: Uint8Array, uses: number): void {
    if (uses === 0) {
      this.#tables.read()?.removeHead.run({ id })
    } else {
      this.#tables.read()?.setUses.run({ id, uses })
    }
  }

  usage(owner: Uint8Array): ShardUsage {
    return this.#tables.read()?.usage.get({ owner }) ?? NO_USAGE
  }

  setUsage(owner: Uint8Array, usage: ShardUsage): void {
    if (usage.records === 0 && usage.bytes === 0) {
      this.#tables.read()?.removeUsage.run({ owner })
    } else {
      this.#tables.write().setUsage.run({ owner, ...usage })
    }
  }

  counted(): number {
    const total = this.#tables
      .read()
      ?.db.select({ records: sum(usages.records) })
      .from(usages)
      .get()

    return Number(total?.records ?? 0)
  }

  state(): ShardState {
    const row = this.#tables.read()?.state.get()
    if (row === undefined) {
      return NO_STATE
    }

    const { one: _, ...state } = row
    return state
  }

  setState(state: ShardState): void {
    this.#tables.write().setState.run({ one: SINGLE_ROW_ID, ...state })
  }

  splits(): Split[] {
    return this.#tables.read()?.db.select().from(splits).orderBy(asc(splits.prefix)).all() ?? []
  }

  putSplit(split: Split): void {
    const { db } = this.#tables.write()
    db.insert(splits).values(split).onConflictDoUpdate({ target: splits.prefix, set: split }).run()
  }

  /**
   * Deletes the expired rows among the next `rows` rows after the cursor. It returns the deleted
   * rows as `gone`, the number of surviving rows as `left`, and the cursor for the next page. A
   * whole sweep goes through the records, and then through the providers.
   */
  sweep({ table, after }: SweepCursor, rows: number, nowMs: number): Swept {
    const isRecords = table === 'records'
    const nextTable: SweepCursor | undefined = isRecords
      ? { table: 'providers', after: undefined }
      : undefined

    const statements = this.#tables.read()?.sweep[table]
    if (statements === undefined) {
      return { gone: [], left: 0, earliestEndMs: NEVER, next: nextTable }
    }

    // Both tables have a primary key of two columns: (slot, key) for records, and (key, peer) for
    // providers.
    const { slot, key = NO_BYTES, peer = NO_BYTES } = after ?? {}
    const from = isRecords
      ? { first: slot ? SLOTS.indexOf(slot) : BEFORE_FIRST_SLOT, second: key }
      : { first: key, second: peer }

    // `last` is the last row of this page. Without one, the page extends to the end of the table.
    const last: { first: unknown; second: unknown } | undefined = statements.last.get({
      ...from,
      skipped: rows - 1,
    })
    const range = {
      ...from,
      lastFirst: last?.first ?? LAST_BYTES,
      lastSecond: last?.second ?? LAST_BYTES,
      nowMs,
    }

    const remaining = statements.left.get(range)
    const gone = statements.gone.all(range) as Swept['gone']
    if (gone.length > 0) {
      statements.remove.run(range)
    }

    const page = { gone, left: remaining?.count ?? 0, earliestEndMs: remaining?.endMs ?? NEVER }
    if (last === undefined) {
      return { ...page, next: nextTable }
    }

    // One cursor type serves both tables, so the field that this table lacks gets a dummy value.
    const lastRow = isRecords
      ? { slot: SLOTS[last.first as number], key: last.second, peer: NO_BYTES }
      : { slot: 'value', key: last.first, peer: last.second }
    return { ...page, next: { table, after: lastRow as SweepCursor['after'] } }
  }
}
