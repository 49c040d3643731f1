// Runs the store compliance suite against SQLite, and checks how many rows the stores write.

import { runInDurableObject } from 'cloudflare:test'
import { toSnakeCase } from 'drizzle-orm/casing'
import { getTableConfig } from 'drizzle-orm/sqlite-core'
import { describe, expect, it } from 'vitest'
import { SqliteEnvelopeStore } from '../../../durable-objects/mail/envelope-queue.ts'
import * as schema from '../../../durable-objects/mail/schema.ts'
import { mailboxTables, SqliteOwnerStore } from '../../../durable-objects/mail/tables.ts'
import { PRIORITIES, type Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { StoredEnvelope } from '../../../protocol/mail/mailbox/types.ts'
import { newPeer } from '../../support/edge/socket.ts'
import { seeded } from '../../support/seeded-random.ts'
import { MemoryEnvelopeStore } from '../mailbox/memory-store.ts'
import {
  DRAW,
  insertAll,
  noise,
  type Stores,
  storeCompliance,
  storedEnvelopeOf,
} from '../mailbox/store-compliance.ts'
import { mailboxObject } from './mailbox-objects.edge.ts'

function storesOver(storage: DurableObjectStorage): Stores {
  const tables = mailboxTables(storage)
  const envelopes = new SqliteEnvelopeStore(tables)
  envelopes.load() // Loads the store, as the machine does.

  return {
    envelopes,
    owner: new SqliteOwnerStore(tables, storage.kv),
    again: () => storesOver(storage),
  }
}

function inStorage<T>(work: (storage: DurableObjectStorage) => T | Promise<T>): Promise<T> {
  return runInDurableObject(mailboxObject(newPeer()), (_, { storage }) => work(storage))
}

storeCompliance('SQLite', (test) => inStorage((storage) => test(storesOver(storage))), {
  guardsIds: false,
})

/** Returns the number of rows that `work` writes and reads, which is what Cloudflare bills. */
function rowsOf(storage: DurableObjectStorage, work: (storage: DurableObjectStorage) => void) {
  const cursors: SqlStorageCursor<Record<string, SqlStorageValue>>[] = []
  const counting = new Proxy(storage, {
    get(target, name) {
      const value: unknown = Reflect.get(target, name)
      if (name !== 'sql') {
        return typeof value === 'function' ? value.bind(target) : value
      }

      return {
        exec: (query: string, ...bindings: SqlStorageValue[]) => {
          const cursor = target.sql.exec(query, ...bindings)
          cursors.push(cursor)
          return cursor
        },
      }
    },
  })

  work(counting)
  const sum = (of: 'rowsWritten' | 'rowsRead') =>
    cursors.reduce((total, cursor) => total + cursor[of], 0)
  return { written: sum('rowsWritten'), read: sum('rowsRead') }
}

function isOnDisk(storage: DurableObjectStorage, { id, envelope }: StoredEnvelope): boolean {
  const found = 'SELECT count(*) AS n FROM envelopes WHERE instr(id, ?) OR instr(envelope, ?)'
  return storage.sql.exec<{ n: number }>(found, id, envelope).one().n > 0
}

describe('the SQLite mailbox store', () => {
  it('leaves no trace of deleted envelopes in its table', async () => {
    await inStorage((storage) => {
      const { envelopes } = storesOver(storage)
      const all = Array.from({ length: 8 }, (_, at) => storedEnvelopeOf(at + 1))
      insertAll(envelopes, all)

      for (const item of [all[3], all[0], all[7]] as StoredEnvelope[]) {
        expect(isOnDisk(storage, item)).toBe(true)
        envelopes.remove([item], {})
        expect(isOnDisk(storage, item)).toBe(false)
      }

      envelopes.remove(all, {})

      for (const item of all) {
        expect(isOnDisk(storage, item)).toBe(false)
      }
    })
  })

  it('needs no extra rows for counters, and reuses empty rows', async () => {
    await inStorage((storage) => {
      storesOver(storage).owner.open()
      let [seq, known] = [0, 0]
      const together = [1, 1, 1, 5, 2, 1, 8, 1]
      for (const count of together) {
        const envelopes = Array.from({ length: count }, () =>
          storedEnvelopeOf(++seq, { envelope: noise(seq, 256 * 1_024) }),
        )
        const put = rowsOf(storage, (counted) =>
          insertAll(storesOver(counted).envelopes, envelopes),
        )
        const taken = envelopes.map((item) =>
          rowsOf(storage, (counted) =>
            storesOver(counted).envelopes.remove([item], { known: ++known }),
          ),
        )

        expect([put, ...taken].map(({ written }) => written)).toEqual([
          count,
          ...taken.map(() => 1),
        ])
        expect(storesOver(storage).envelopes.counts()?.known).toBe(known)
      }

      expect(storage.sql.exec('SELECT row_id FROM envelopes').toArray().length).toBe(
        Math.max(...together),
      )
      const envelopes = storage.sql.exec<{ bytes: number }>(
        'SELECT total(length(envelope)) AS bytes FROM envelopes',
      )
      expect(envelopes.one().bytes).toBe(0)
    })
  })

  it("writes only a few rows for the owner's settings", async () => {
    await inStorage((storage) => {
      const opening = rowsOf(storage, (counted) => storesOver(counted).owner.open())
      const rules = { keys: [noise(1, 32)], strangers: true }
      const access = rowsOf(storage, (counted) => storesOver(counted).owner.setAccess(rules))
      const prekeys = Array.from({ length: 64 }, (_, id) => noise(id, 1_417))
      const publishing = rowsOf(storage, (counted) =>
        storesOver(counted).owner.publish(noise(1, 6_555), prekeys, true),
      )
      const drawing = rowsOf(storage, (counted) => storesOver(counted).owner.drawOneTime(DRAW))
      expect({
        opening: opening.written,
        access: access.written,
        publishing: publishing.written,
        drawing: drawing.written,
      }).toEqual({ opening: 7, access: 1, publishing: 1, drawing: 1 })
    })
  })
})

describe('a mailbox store that restarts', () => {
  it('matches the in-memory store after random changes and restarts', async () => {
    await inStorage((storage) => {
      const seed = 1
      const random = seeded(seed)
      const upTo = (most: number) => Math.floor(random() * (most + 1))
      const memory = new MemoryEnvelopeStore()
      let { envelopes } = storesOver(storage)
      let [seq, known] = [0, 0]
      const there = new Map<number, StoredEnvelope>()

      for (let step = 0; step < 60; step++) {
        const come = Array.from({ length: random() < 0.5 ? upTo(40) : 0 }, () => {
          const fields = {
            priority: PRIORITIES[upTo(3)] as Priority,
            sender: upTo(1) ? 'stranger' : 'contact',
          } as const

          return storedEnvelopeOf(++seq, { ...fields, envelope: noise(seq, 1 << (4 + upTo(14))) })
        })

        const share = random() ** 2
        const go = [...there.values()].filter(() => random() < share)
        const counts = { known: ++known }

        for (const store of [memory, envelopes]) {
          insertAll(store, come)
          store.remove(go, counts)
        }

        for (const item of come) {
          there.set(item.seq, item)
        }

        for (const gone of go) {
          there.delete(gone.seq)
        }

        if (random() < 0.3) {
          envelopes = storesOver(storage).envelopes
        }

        const some = [...there.values(), ...go].filter(() => random() < 0.2)
        for (const item of some) {
          const [found, wanted] = [envelopes.envelope(item), memory.envelope(item)]
          const isSame = found === wanted || (found && wanted && equalBytes(found, wanted))
          expect(isSame, `seed ${seed}, step ${step}, envelope ${item.seq}`).toBe(true)
        }

        expect([...storesOver(storage).envelopes.load()], `seed ${seed}`).toEqual([
          ...memory.load(),
        ])
        expect(envelopes.counts(), `seed ${seed}`).toEqual(memory.counts())
      }
    })
  })
})

describe('mailbox store migrations', () => {
  it('create tables that match the schema', async () => {
    await inStorage((storage) => {
      storesOver(storage).owner.open()

      for (const table of Object.values(schema)) {
        const { name, columns } = getTableConfig(table)
        const made = storage.sql.exec(
          'SELECT name, type, "notnull", pk FROM pragma_table_info(?)',
          name,
        )
        const wanted = columns.map((column) => ({
          name: toSnakeCase(column.name),
          type: column.getSQLType().toUpperCase(),
          notnull: column.notNull ? 1 : 0,
          pk: column.primary ? 1 : 0,
        }))

        expect(made.toArray()).toEqual(wanted)
      }

      const tables = storage.sql.exec(
        "SELECT count(*) AS n FROM sqlite_master WHERE type = 'table'",
      )
      expect(tables.one().n).toBeGreaterThanOrEqual(Object.values(schema).length)
      const indexes = storage.sql.exec(
        "SELECT name FROM sqlite_master WHERE type = 'index' AND name NOT LIKE '\\_%' ESCAPE '\\'",
      )
      expect(indexes.toArray()).toEqual([])
    })
  })

  it('run only once', async () => {
    await inStorage((storage) => {
      storesOver(storage).owner.open()
      const again = rowsOf(storage, (counted) => {
        mailboxTables(counted).write()
        mailboxTables(counted).write()
      })
      expect(again.written).toBe(0)
    })
  })
})

describe('an unused mailbox', () => {
  it('stores nothing when it is read', async () => {
    await inStorage((storage) => {
      const size = storage.sql.databaseSize
      const { envelopes, owner } = storesOver(storage)
      const asked = [
        [...envelopes.load()],
        envelopes.envelope(storedEnvelopeOf(1)),
        owner.opened,
        owner.access(),
        owner.newestHead(),
        owner.drawOneTime(DRAW),
        owner.oneTimeLeft,
      ]

      envelopes.remove([storedEnvelopeOf(1)], {})
      expect(asked.length).toBe(7)
      expect(storage.sql.databaseSize).toBe(size)
      expect(
        storage.sql
          .exec("SELECT name FROM sqlite_master WHERE name NOT LIKE '\\_%' ESCAPE '\\'")
          .toArray(),
      ).toEqual([])
    })
  })
})
