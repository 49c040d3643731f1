// The compliance suite for shard stores. It runs against the in-memory store in Node, and against
// SQLite in a Durable Object. Each test gets a new store and uses it synchronously.

import { describe, expect, it } from 'vitest'
import { compareBytes, keyWithPrefix, lowestKey } from '../../../protocol/dht/key-space.ts'
import type {
  ProviderRow,
  RecordRow,
  ShardStore,
  SweepCursor,
} from '../../../protocol/dht/shard/types.ts'
import { SLOTS } from '../../../protocol/dht/shard/types.ts'
import { keyOf, noise, peerOf } from '../records/sample-records.ts'

export interface StoreFixture {
  readonly store: ShardStore
  /** Returns a store over the same data, as after a restart. */
  again(): ShardStore
}

export type WithStore = (test: (fixture: StoreFixture) => void) => void | Promise<void>

const NOW_MS = 1_764_000_000_000

function record(fields: Partial<RecordRow> = {}): RecordRow {
  const key = fields.key ?? keyOf(1)
  const expiresAtMs = fields.expiresAtMs ?? NOW_MS + 1_000
  return {
    slot: 'name',
    key,
    owner: peerOf(1),
    sequence: 7n,
    digest: noise('digest', 32),
    expiresAtMs,
    deleteAtMs: expiresAtMs,
    bytes: noise('bytes', 5_300),
    ...fields,
  }
}

function provider(fields: Partial<ProviderRow> = {}): ProviderRow {
  const expiresAtMs = fields.expiresAtMs ?? NOW_MS + 1_000
  return {
    key: keyOf(1),
    peer: peerOf(1),
    head: noise('head', 32),
    index: 3,
    path: noise('path', 320),
    region: 'weur',
    createdMs: NOW_MS,
    expiresAtMs,
    deleteAtMs: expiresAtMs,
    ...fields,
  }
}

/** Sweeps the whole store page by page, and returns the totals of all pages. */
function round(store: ShardStore, rows: number, nowMs: number) {
  let cursor: SweepCursor | undefined = { table: 'records', after: undefined }
  const all = {
    gone: 0,
    bytes: 0,
    heads: 0,
    left: 0,
    nextDeleteAtMs: Number.POSITIVE_INFINITY,
    pages: 0,
  }

  while (cursor !== undefined) {
    const page: ReturnType<ShardStore['sweep']> = store.sweep(cursor, rows, nowMs)
    all.pages++
    all.gone += page.deleted.length

    for (const { chargedBytes, head } of page.deleted) {
      all.bytes += chargedBytes
      if (head !== undefined) {
        all.heads++
      }
    }

    all.left += page.keptCount
    all.nextDeleteAtMs = Math.min(all.nextDeleteAtMs, page.nextDeleteAtMs)
    cursor = page.next
  }

  return all
}

type Tests = Readonly<Record<string, (fixture: StoreFixture) => void>>

const TESTS: Tests = {
  'starts empty, and is not created by reads': ({ store, again }) => {
    expect(store.record('name', keyOf(1))).toBeUndefined()
    expect(
      store.announcedKeys(lowestKey(''), keyWithPrefix(keyOf(1), 0, 1), 'up', 20, NOW_MS),
    ).toEqual([])
    expect(store.provider(keyOf(1), peerOf(1))).toBeUndefined()
    expect(store.providers(keyOf(1))).toEqual([])
    expect(store.head(noise('head', 32))).toBeUndefined()
    expect(store.usage(peerOf(1))).toEqual({ records: 0, bytes: 0 })
    expect(store.state()).toEqual({ records: 0, isParentDrained: false, isDrained: false })
    expect(store.splits()).toEqual([])
    expect(round(store, 10, NOW_MS)).toMatchObject({ gone: 0, left: 0 })
    store.removeProvider(keyOf(1), peerOf(1))
    store.setHeadUses(noise('head', 32), 0)
    expect([store.hasBeenWritten, again().hasBeenWritten]).toEqual([false, false])
  },

  'returns every field of a record, even after a restart': ({ store, again }) => {
    const rows = [
      record(),
      record({ slot: 'value', owner: new Uint8Array(), sequence: 0n, digest: new Uint8Array() }),
      record({ slot: 'ipns', sequence: 2n ** 64n - 1n, deleteAtMs: NOW_MS + 2 ** 40 }),
      record({ slot: 'announcement', key: keyOf(2), bytes: noise('large', 65_536) }),
    ]

    for (const row of rows) {
      store.putRecord(row)
    }

    for (const each of [store, again()]) {
      for (const row of rows) {
        expect(each.record(row.slot, row.key)).toEqual(row)
      }
    }

    expect(store.record('name', keyOf(2))).toBeUndefined()
  },

  'replaces an existing record': ({ store, again }) => {
    store.putRecord(record())
    const next = record({
      owner: peerOf(2),
      sequence: 8n,
      expiresAtMs: NOW_MS + 5,
      bytes: noise('b', 9),
    })

    store.putRecord(next)

    for (const each of [store, again()]) {
      expect(each.record('name', keyOf(1))).toEqual(next)
    }

    expect(round(store, 10, NOW_MS).left).toBe(1)
  },

  'lists unexpired announcements in ascending and descending order': ({ store }) => {
    const keys = Array.from({ length: 30 }, (_, at) => keyOf(at)).sort(compareBytes)
    for (const [at, key] of keys.entries()) {
      store.putRecord(
        record({ slot: 'announcement', key, expiresAtMs: NOW_MS + (at === 15 ? 0 : 1) }),
      )
    }

    store.putRecord(record({ slot: 'name', key: keyOf('a name') }))
    const [tenth, twentieth] = [keys[10] as Uint8Array, keys[20] as Uint8Array]
    const living = keys.filter((_, at) => at !== 15)
    expect(store.announcedKeys(tenth, twentieth, 'up', 99, NOW_MS)).toEqual(living.slice(10, 20))
    expect(store.announcedKeys(twentieth, tenth, 'down', 99, NOW_MS)).toEqual(
      living.slice(10, 19).reverse(),
    )
    expect(store.announcedKeys(tenth, twentieth, 'up', 3, NOW_MS)).toEqual(living.slice(10, 13))
    expect(store.announcedKeys(twentieth, tenth, 'down', 3, NOW_MS)).toEqual(
      living.slice(16, 19).reverse(),
    )
  },

  'stores providers by key and peer': ({ store, again }) => {
    const rows = [
      provider(),
      provider({ peer: peerOf(2), region: '' }),
      provider({ key: keyOf(2) }),
    ]

    for (const row of rows) {
      store.putProvider(row)
    }

    const moved = provider({
      head: noise('next', 32),
      index: 9,
      path: noise('p', 32),
      deleteAtMs: NOW_MS + 9,
    })

    store.putProvider(moved)

    for (const each of [store, again()]) {
      expect(each.provider(keyOf(1), peerOf(1))).toEqual(moved)
      expect(each.providers(keyOf(1)).length).toBe(2)
      expect(each.providers(keyOf(2))).toEqual([rows[2]])
    }

    store.removeProvider(keyOf(1), peerOf(1))
    expect(again().providers(keyOf(1))).toEqual([rows[1]])
  },

  'stores heads with their reference counts': ({ store, again }) => {
    const head = { id: noise('head', 32), peer: peerOf(1), bytes: noise('bytes', 5_312) }
    store.putHead(head, 3)
    expect(again().head(head.id)).toEqual({ ...head, uses: 3 })
    store.setHeadUses(head.id, 2)
    expect(again().head(head.id)).toEqual({ ...head, uses: 2 })
    store.setHeadUses(head.id, 0)
    expect(again().head(head.id)).toBeUndefined()
  },

  'stores the usage of each owner, including the anonymous one': ({ store, again }) => {
    store.setUsage(peerOf(1), { records: 2, bytes: 3 })
    store.setUsage(new Uint8Array(), { records: 1, bytes: 2 ** 40 })
    store.setUsage(peerOf(1), { records: 5, bytes: 6 })
    expect(again().usage(peerOf(1))).toEqual({ records: 5, bytes: 6 })
    expect(again().usage(new Uint8Array())).toEqual({ records: 1, bytes: 2 ** 40 })
    expect(again().countRows()).toBe(6)
    store.setUsage(peerOf(1), { records: 0, bytes: 0 })
    expect(again().usage(peerOf(1))).toEqual({ records: 0, bytes: 0 })
  },

  "persists the shard's state and its splits": ({ store, again }) => {
    const state = { records: 12, isParentDrained: true, isDrained: false }
    store.setState({ records: 1, isParentDrained: false, isDrained: true })
    store.setState(state)
    store.putSplit({ prefix: '01010', atMs: NOW_MS, reported: false })
    store.putSplit({ prefix: '0101', atMs: NOW_MS, reported: true })
    store.putSplit({ prefix: '01010', atMs: NOW_MS, reported: true })

    for (const each of [store, again()]) {
      expect(each.state()).toEqual(state)
      expect(each.splits()).toEqual(
        ['0101', '01010'].map((prefix) => ({ prefix, atMs: NOW_MS, reported: true })),
      )
    }
  },

  'sweeps expired rows page by page, and counts the rest': ({ store, again }) => {
    let bytes = 0
    for (let at = 0; at < 40; at++) {
      const slot = SLOTS[at % SLOTS.length] ?? 'name'
      const row = record({
        slot,
        key: keyOf(at),
        expiresAtMs: NOW_MS - 10 + at,
        bytes: noise(at, at),
      })

      store.putRecord(at === 3 ? { ...row, deleteAtMs: NOW_MS + 500 } : row)

      if (at <= 10 && at !== 3) {
        bytes += at + 160
      }
    }

    for (let at = 0; at < 20; at++) {
      store.putProvider(
        provider({ key: keyOf(at), expiresAtMs: NOW_MS - 5 + at, path: noise(1, 64) }),
      )

      if (at <= 5) {
        bytes += 64 + 160
      }
    }

    const swept = round(store, 7, NOW_MS)
    expect(swept).toMatchObject({ gone: 16, bytes, heads: 6, left: 44, nextDeleteAtMs: NOW_MS + 1 })
    expect(swept.pages).toBeGreaterThan(8)
    expect(round(again(), 1_000, NOW_MS)).toMatchObject({ gone: 0, left: 44, pages: 2 })
    expect(store.record('value', keyOf(3))).toBeDefined()
    expect(round(store, 1_000, NOW_MS + 1_000)).toMatchObject({ gone: 44, left: 0 })
  },

  'commits a transaction completely or not at all': ({ store, again }) => {
    const work = (fails: boolean) => () => {
      store.putRecord(record())
      store.setUsage(peerOf(1), { records: 1, bytes: 1 })
      store.putProvider(provider())

      if (fails) {
        throw new Error('no')
      }

      return 'done'
    }

    expect(() => store.atomically(work(true))).toThrow('no')

    for (const each of [store, again()]) {
      expect(each.record('name', keyOf(1))).toBeUndefined()
      expect(each.usage(peerOf(1)).records).toBe(0)
      expect(each.providers(keyOf(1))).toEqual([])
    }

    expect(store.atomically(work(false))).toBe('done')
    expect(() => store.atomically(work(true))).toThrow('no')

    for (const each of [store, again()]) {
      expect(each.record('name', keyOf(1))).toEqual(record())
    }
  },

  'copies byte arrays, so that reusing their buffers does not change the store': ({ store }) => {
    const message = noise('message', 400)
    const row = record({ key: message.slice(0, 32), bytes: message.subarray(32) })
    const bytes = row.bytes.slice()
    store.putRecord(row)
    message.fill(0)
    expect(store.record('name', row.key)?.bytes).toEqual(bytes)
  },
}

export function shardStoreCompliance(name: string, withStore: WithStore): void {
  describe(`shard store: ${name}`, () => {
    for (const [what, test] of Object.entries(TESTS)) {
      it(what, () => withStore(test))
    }
  })
}
