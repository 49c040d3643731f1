// An in-memory shard store for tests and the simulator; the edge uses SQLite. Both must pass the
// suite in test/dht/shard/store-compliance.ts.

import { toMapKey } from '../../../protocol/core/base/formats/encoding.ts'
import { compareBytes } from '../../../protocol/dht/key-space.ts'
import { chargedProviderBytes, chargedRecordBytes } from '../../../protocol/dht/shard/quota.ts'
import type {
  DeletedRow,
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
  SweptRows,
} from '../../../protocol/dht/shard/types.ts'
import { SLOTS, SLOTS_BY_KIND } from '../../../protocol/dht/shard/types.ts'
import type { Key } from '../../../protocol/dht/types.ts'

const NO_STATE: ShardState = { records: 0, isParentDrained: false, isDrained: false }
const NO_USAGE: ShardUsage = { records: 0, bytes: 0 }

type Head = HeadRow & { readonly uses: number }

/**
 * The tables of a store. Like data on a disk, they survive a restart of the shard's state machine.
 */
export class ShardTables {
  readonly records = new Table<RecordRow>()
  readonly providers = new Table<ProviderRow>()
  readonly heads = new Table<Head>()
  readonly usages = new Table<ShardUsage>()
  readonly states = new Table<ShardState>()
  readonly splits = new Table<Split>()

  get all(): Table<unknown>[] {
    return [this.records, this.providers, this.heads, this.usages, this.states, this.splits]
  }
}

export class MemoryShardStore implements ShardStore {
  readonly #tables: ShardTables

  constructor(tables = new ShardTables()) {
    this.#tables = tables
  }

  atomically<T>(work: () => T): T {
    for (const table of this.#tables.all) {
      table.begin()
    }

    try {
      return work()
    } catch (error) {
      for (const table of this.#tables.all) {
        table.undo()
      }

      throw error
    }
  }

  record(slot: Slot, key: Key): RecordRow | undefined {
    return this.#tables.records.get(recordText(slot, key))
  }

  firstLiveRecord(key: Key, of: LookupKind, nowMs: number): RecordRow | undefined {
    return SLOTS_BY_KIND[of]
      .map((slot) => this.record(slot, key))
      .find((row) => row && row.expiresAtMs > nowMs)
  }

  putRecord(row: RecordRow): void {
    this.#tables.records.set(recordText(row.slot, row.key), copy(row))
  }

  announcedKeys(from: Key, to: Key, way: 'up' | 'down', limit: number, nowMs: number): Key[] {
    const [low, high] = way === 'up' ? [from, to] : [to, from]
    const keys: Key[] = []

    for (const { slot, key, expiresAtMs } of this.#tables.records.rows()) {
      if (slot !== 'announcement' || expiresAtMs <= nowMs || compareBytes(key, low) < 0) {
        continue
      }

      const order = compareBytes(key, high)
      if (order < 0 || (order === 0 && way === 'up')) {
        keys.push(key)
      }
    }

    return way === 'up' ? keys.slice(0, limit) : keys.reverse().slice(0, limit)
  }

  provider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    return this.#tables.providers.get(toMapKey(key) + toMapKey(peer))
  }

  providers(key: Key): ProviderRow[] {
    return this.#tables.providers.rows().filter((row) => compareBytes(row.key, key) === 0)
  }

  putProvider(row: ProviderRow): void {
    this.#tables.providers.set(toMapKey(row.key) + toMapKey(row.peer), copy(row))
  }

  removeProvider(key: Key, peer: Uint8Array): void {
    this.#tables.providers.delete(toMapKey(key) + toMapKey(peer))
  }

  head(id: Uint8Array): Head | undefined {
    return this.#tables.heads.get(toMapKey(id))
  }

  putHead(head: HeadRow, uses: number): void {
    this.#tables.heads.set(toMapKey(head.id), copy({ ...head, uses }))
  }

  setHeadUses(id: Uint8Array, uses: number): void {
    const head = this.head(id)
    if (head === undefined) {
      return
    }

    if (uses === 0) {
      this.#tables.heads.delete(toMapKey(id))
    } else {
      this.#tables.heads.set(toMapKey(id), { ...head, uses })
    }
  }

  usage(owner: Uint8Array): ShardUsage {
    return this.#tables.usages.get(toMapKey(owner)) ?? NO_USAGE
  }

  countRows(): number {
    return this.#tables.usages.rows().reduce((sum, { records }) => sum + records, 0)
  }

  setUsage(owner: Uint8Array, usage: ShardUsage): void {
    if (usage.records === 0 && usage.bytes === 0) {
      this.#tables.usages.delete(toMapKey(owner))
    } else {
      this.#tables.usages.set(toMapKey(owner), { ...usage })
    }
  }

  sweep({ table, after }: SweepCursor, rows: number, nowMs: number): SweptRows {
    const isRecords = table === 'records'
    const { records, providers } = this.#tables
    const from = isRecords
      ? after && recordText(after.slot, after.key)
      : after && toMapKey(after.key) + toMapKey(after.peer)
    const page = (isRecords ? records : providers).page(from, rows)
    const deleted: DeletedRow[] = []
    let nextDeleteAtMs = Number.POSITIVE_INFINITY

    for (const [text, row] of page) {
      if (row.deleteAtMs > nowMs) {
        nextDeleteAtMs = Math.min(nextDeleteAtMs, row.deleteAtMs)
        continue
      }

      if ('slot' in row) {
        deleted.push({ owner: row.owner, chargedBytes: chargedRecordBytes(row) })
      } else {
        deleted.push({ owner: row.peer, chargedBytes: chargedProviderBytes(row), head: row.head })
      }

      ;(isRecords ? records : providers).delete(text)
    }

    const last = page.at(-1)?.[1]
    const end: SweepCursor | undefined = isRecords
      ? { table: 'providers', after: undefined }
      : undefined

    if (last === undefined || page.length < rows) {
      return { deleted, keptCount: page.length - deleted.length, nextDeleteAtMs, next: end }
    }

    const next: SweepCursor =
      'slot' in last ? { table: 'records', after: last } : { table: 'providers', after: last }

    return { deleted, keptCount: page.length - deleted.length, nextDeleteAtMs, next }
  }

  state(): ShardState {
    return this.#tables.states.get('') ?? NO_STATE
  }

  setState(state: ShardState): void {
    this.#tables.states.set('', state)
  }

  splits(): Split[] {
    return this.#tables.splits.rows()
  }

  putSplit(split: Split): void {
    this.#tables.splits.set(split.prefix, split)
  }

  get bytes(): number {
    const { records, providers, heads } = this.#tables
    const sum = (total: number, { bytes }: { readonly bytes: Uint8Array }) => total + bytes.length
    const paths = providers.rows().reduce((total, row) => total + chargedProviderBytes(row), 0)

    return records.rows().reduce(sum, 0) + heads.rows().reduce(sum, 0) + paths
  }

  get hasBeenWritten(): boolean {
    return this.#tables.all.some(({ size }) => size > 0)
  }
}

/** Copies the byte arrays of a row, so that later changes do not reach the store. */
function copy<Row extends object>(row: Row): Row {
  const own = (value: unknown) => (value instanceof Uint8Array ? value.slice() : value)
  return Object.fromEntries(Object.entries(row).map(([name, value]) => [name, own(value)])) as Row
}

function recordText(slot: Slot, key: Key): string {
  return SLOTS.indexOf(slot) + toMapKey(key)
}

/** Rows sorted by their text keys. `undo` reverts the changes since `begin`. */
class Table<Row> {
  readonly #rows = new Map<string, Row>()
  #before = new Map<string, Row | undefined>()
  #sorted: [string, Row][] | undefined

  get size(): number {
    return this.#rows.size
  }

  begin(): void {
    this.#before = new Map()
  }

  undo(): void {
    for (const [text, row] of this.#before) {
      if (row === undefined) {
        this.#rows.delete(text)
      } else {
        this.#rows.set(text, row)
      }
    }

    this.#sorted = undefined
  }

  get(text: string): Row | undefined {
    return this.#rows.get(text)
  }

  set(text: string, row: Row): void {
    this.#note(text)
    this.#rows.set(text, row)
  }

  delete(text: string): void {
    this.#note(text)
    this.#rows.delete(text)
  }

  rows(): Row[] {
    return this.#inOrder().map(([, row]) => row)
  }

  page(after: string | undefined, rows: number): [string, Row][] {
    return this.#inOrder()
      .filter(([text]) => after === undefined || text > after)
      .slice(0, rows)
  }

  #note(text: string): void {
    if (!this.#before.has(text)) {
      this.#before.set(text, this.#rows.get(text))
    }

    this.#sorted = undefined
  }

  #inOrder(): [string, Row][] {
    this.#sorted ??= [...this.#rows].sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0))
    return this.#sorted
  }
}
