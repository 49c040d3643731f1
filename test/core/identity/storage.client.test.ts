// The storage of identities in memory and in Node’s SQLite. storage.browser.test.ts tests
// IndexedDB, and storage.faults.test.ts tests killed processes.

import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { DatabaseSync } from 'node:sqlite'
import { describe, expect, it } from 'vitest'
import { newIdentity } from '../../../client/core/identity/identity.ts'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import {
  RECENT_CONNECTIONS_MAX,
  withDeviceSession,
} from '../../../client/core/identity/load-identity.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { storageBelow } from '../../../client/core/identity/storage.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { create, directory, here } from './identity-directory.ts'
import {
  bytesOf,
  changesOf,
  PERSISTENCE_CHECKS,
  STORAGE_CHECKS,
  type StorageHost,
} from './storage-suite.ts'

describe('storage in memory', () => {
  const host = {
    open: async () => ({ ...(await newIdentity(await openSuite())), storage: memoryStorage() }),
  }

  it.each(Object.entries(STORAGE_CHECKS))('%s', (_, check) => check(host))

  it('cancels a wait for a lock, and keeps later callers waiting for the holder', async () => {
    const storage = memoryStorage()
    const unlock = await storage.lock('a')
    const waiting = new AbortController()
    const events: string[] = []
    storage.lock('a', { signal: waiting.signal }).catch((reason) => events.push(reason))
    void storage.lock('a').then(() => events.push('granted'))

    waiting.abort('cancelled')
    await new Promise(setImmediate)
    expect(events).toEqual(['cancelled'])

    unlock()
    await new Promise(setImmediate)
    expect(events).toEqual(['cancelled', 'granted'])
  })
})

const open = (name = 'alice') => openPersistentIdentity({ name, directory })
const path = () => `${directory}/alice.sqlite`

/** Runs SQL directly on the database file, as another program could. */
function changeFile(sql: string): void {
  const database = new DatabaseSync(path())
  database.exec(sql)
  database.close()
}

describe('storage in SQLite', () => {
  const host: StorageHost = { open, forget: (name) => here().forget(name) }

  it.each(Object.entries({ ...STORAGE_CHECKS, ...PERSISTENCE_CHECKS }))('%s', (_, check) =>
    check(host),
  )

  it('does not write keys or values to its files in plaintext', async () => {
    const { storage, release } = await open()
    await storage.commit(
      new Map([['outbox/carol', new TextEncoder().encode('a message to carol')]]),
    )
    const files = readdirSync(directory).map((file) =>
      readFileSync(`${directory}/${file}`, 'latin1'),
    )
    expect(files.join('').length).toBeGreaterThan(1_000)

    for (const word of ['outbox', 'carol', 'message']) {
      expect(files.join('')).not.toContain(word)
    }

    await release()
  })

  it('ignores entries that were changed or moved, and accepts new values for them', async () => {
    const first = await open()
    await first.storage.commit(
      changesOf({ a: bytesOf(1, 9), b: bytesOf(2, 9), c: bytesOf(3, 9), d: bytesOf(4, 9) }),
    )
    await first.release()
    const entries = "FROM rows WHERE rowKey < '~' ORDER BY rowKey"
    changeFile(`UPDATE rows SET bytes = (SELECT bytes ${entries} LIMIT 1) WHERE rowKey = (SELECT rowKey ${entries} LIMIT 1, 1);
      UPDATE rows SET bytes = x'00' WHERE rowKey = (SELECT rowKey ${entries} LIMIT 2, 1);
      INSERT INTO rows VALUES ('1nonsense', x'0102')`)
    const { storage, release } = await open()
    expect(await storage.list('')).toHaveLength(2)
    const values = await Promise.all(['a', 'b', 'c', 'd'].map((key) => storage.get(key)))
    expect(values.filter((value) => value !== undefined)).toHaveLength(2)
    await storage.commit(
      changesOf({ a: bytesOf(5, 1), b: bytesOf(5, 1), c: bytesOf(5, 1), d: bytesOf(5, 1) }),
    )
    expect(await storage.list('')).toHaveLength(4)
    await release()
  })

  it('changes nothing if a commit fails, and the next commit works', async () => {
    const { storage, release } = await open()
    await storage.commit(changesOf({ a: bytesOf(1, 9) }))
    changeFile(
      "CREATE TRIGGER full BEFORE INSERT ON rows WHEN length(new.bytes) > 5000 BEGIN SELECT RAISE(ABORT, 'full'); END",
    )
    const refused = storage.commit(
      changesOf({ a: undefined, b: bytesOf(2, 9), c: bytesOf(3, 9_000) }),
    )
    expect(await codeOf(refused)).toBe('storage-failed')
    expect((await storage.list('')).map(([key]) => key)).toEqual(['a'])
    await storage.commit(changesOf({ b: bytesOf(2, 9) }))
    expect(await storage.list('')).toHaveLength(2)
    await release()
  })

  it('reports an eviction instead of committing to a file that has been deleted', async () => {
    const { storage, lifecycle, release } = await open()
    rmSync(path())

    expect(await codeOf(storage.commit(changesOf({ a: bytesOf(1, 9) })))).toBe('storage-evicted')
    expect((await lifecycle?.ended)?.reason).toBe('storage-evicted')
    await release()
  })

  it('reports a damaged identity if the file is not a database', async () => {
    await create('alice')
    writeFileSync(path(), 'something else '.repeat(1_000))
    expect(await codeOf(open())).toBe('identity-damaged')
    expect(await here().list()).toEqual([{ name: 'alice', id: undefined, locked: false }])
    await here().forget('alice')
    await (await open()).release()
  })
})

it('storageBelow() shows only the keys under its prefix, with the prefix removed', async () => {
  const storage = memoryStorage()
  const part = storageBelow(storage, 'dht/default/')
  await part.commit(
    changesOf({ 'log/1': bytesOf(1, 1), 'log/2': bytesOf(2, 1), 'log/3': bytesOf(3, 1) }),
  )
  await storage.commit(changesOf({ 'dht/other/log/1': bytesOf(4, 1) }))
  expect((await part.list('')).map(([key]) => key)).toEqual(['log/1', 'log/2', 'log/3'])
  expect(await part.list('log/', { after: 'log/1', before: 'log/3' })).toEqual([
    ['log/2', bytesOf(2, 1)],
  ])
  expect(await storage.get('dht/default/log/2')).toEqual(await part.get('log/2'))
})

it('a device forgets its old connection ids, except those that it was asked about', async () => {
  const suite = await openSuite()
  const { key, bytes: id } = (await newIdentity(suite)).identity
  const storage = memoryStorage()
  const loadPage = () => withDeviceSession(suite, { key, id }, false, storage)
  const [named, unnamed] = [await loadPage(), await loadPage()]
  expect(await unnamed.isOwnConnection?.(named.connectionId)).toBe(true)

  let latest = unnamed
  for (let count = 0; count < RECENT_CONNECTIONS_MAX + 20; count++) {
    latest = await loadPage()
    await new Promise(setImmediate)
  }

  expect(await latest.isOwnConnection?.(named.connectionId)).toBe(true)
  expect(await latest.isOwnConnection?.(unnamed.connectionId)).toBe(false)
  expect(await storage.list('')).toHaveLength(RECENT_CONNECTIONS_MAX + 2)
})
