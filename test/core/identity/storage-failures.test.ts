// Tests how the storage of an identity behaves when a write, a row, its caller's work or unlocking
// it fails.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Database, Device } from '../../../client/core/identity/database/database.ts'
import { encryptedStorage } from '../../../client/core/identity/database/encrypted-storage.ts'
import { nodeDevice } from '../../../client/core/identity/database/sqlite.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { withLock } from '../../../client/core/identity/storage.ts'
import { unlock } from '../../../client/core/identity/stored-identity.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { newSecrets, sealSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'

/** Returns a storage, and a second connection with which to tamper with its file. */
async function openStorage() {
  const subtle = crypto.subtle as unknown as Subtle
  const suite = await openSuite()
  const directory = mkdtempSync(join(tmpdir(), 'waypost-failures-'))
  const database = await (nodeDevice(subtle, directory) as Device).open('ada')
  const storage = await encryptedStorage({ subtle, suite }, suite.random(32), database)
  const file = new DatabaseSync(join(directory, 'ada.sqlite'))

  onTestFinished(async () => {
    file.close()
    await storage.close()
    rmSync(directory, { recursive: true })
  })

  return { storage, file }
}

it('names the cause of a write that SQLite has rolled back by itself', async () => {
  const { storage, file } = await openStorage()
  file.exec("CREATE TRIGGER fail BEFORE INSERT ON rows BEGIN SELECT RAISE(ROLLBACK, 'full'); END")

  await expect(storage.commit(new Map([['key', Uint8Array.of(1)]]))).rejects.toThrow('full')
})

it('fills a page although one of its rows is damaged', async () => {
  const { storage, file } = await openStorage()
  await storage.commit(new Map([1, 2, 3, 4].map((n) => [`log/${n}`, Uint8Array.of(n)])))
  file.exec("UPDATE rows SET bytes = zeroblob(64) WHERE rowKey LIKE '%00002'")

  const page = await storage.list('log/', { limit: 2 })
  expect(page.map(([key]) => key)).toEqual(['log/1', 'log/3'])
})

it('releases a lock if the work throws synchronously', async () => {
  let isLocked = true
  const release = () => {
    isLocked = false
  }
  const storage = { ...memoryStorage(), lock: async () => release }
  const work = () => {
    throw new Error('at once')
  }

  await expect(withLock(storage, 'name', work)).rejects.toThrow('at once')
  expect(isLocked).toBe(false)
})

it.each([
  { problem: 'its id does not match its key', hasRightId: false, error: 'is damaged' },
  { problem: 'its storage does not open', hasRightId: true, error: 'cannot import' },
])("wipes an identity's secrets if $problem", async ({ hasRightId, error }) => {
  const subtle = crypto.subtle as unknown as Subtle
  const suite = await openSuite()
  const secrets = newSecrets(suite.random)
  const { id: rightId } = await identityFromRoot(suite, secrets.root)
  const metadata = { name: 'ada', id: hasRightId ? rightId : suite.random(32), locked: false }
  const key = await subtle.importKey('raw', suite.random(32), { name: 'AES-GCM' }, false, [
    'encrypt',
    'decrypt',
  ])
  const sealed = await sealSecrets({ subtle, suite }, key, metadata, secrets, undefined)

  // Each key is derived from one of the decrypted secrets, so this spy gets to see them.
  const expand = vi.fn(suite.hash.expand)
  const cryptography = {
    suite: { ...suite, hash: { ...suite.hash, expand } },
    subtle: {
      decrypt: subtle.decrypt.bind(subtle),
      importKey: () => Promise.reject(new Error('cannot import')),
    } as unknown as Subtle,
  }
  const location = { device: {} as Device, cryptography, name: 'ada', passphrase: undefined }

  const unlocking = unlock(location, {} as Database, { ...metadata, sealed, key })
  await expect(unlocking).rejects.toThrow(error)

  const contents = expand.mock.calls.flatMap(([secret]) => [...secret])
  expect(new Set(contents)).toEqual(new Set([0]))
})

it('neither reads, writes nor locks a file that a newer release has upgraded', async () => {
  const { storage, file } = await openStorage()
  file.exec('PRAGMA user_version = 1000')

  const mismatch = { code: 'version-mismatch' }
  await expect(storage.commit(new Map([['key', Uint8Array.of(1)]]))).rejects.toMatchObject(mismatch)
  await expect(storage.get('key')).rejects.toMatchObject(mismatch)
  await expect(storage.lock('tab', { steal: true })).rejects.toMatchObject(mismatch)
  expect(file.prepare('SELECT * FROM rows').all()).toEqual([])
})
