// Tests persistent identities in Node, including their files and the use of one identity by several
// processes.

import { chmodSync, copyFileSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { identitiesIn } from '../../../client/core/identity/identities.ts'
import { openPersistentIdentity } from '../../../client/core/identity/identity-manager.ts'
import type { PersistentIdentity } from '../../../client/index.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { as, create, directory, here, kill, program, url } from './identity-directory.ts'

/** Starting a process takes a second, and much longer on a busy machine. */
const SLOWLY = { timeout: 120_000 }

describe('an identity', () => {
  it('is created on first use, and has the same id on later uses', async () => {
    const first = await openClient(url, as('alice'))
    const { id } = first
    await first.close()
    const again = await openClient(url, as('alice'))
    expect(again.id).toBe(id)
    expect(await here().list()).toEqual([{ name: 'alice', id, locked: false }])
    expect(isPeerId(id)).toBe(true)
  })

  it('is different for each name, and for each client that gives no name', async () => {
    const names = ['alice', 'Alice', 'al.ice', 'al:ice~@', 'alice-2', 'alice-2-3']
    const made: PersistentIdentity[] = []

    for (const name of names) {
      made.push(await create(name))
    }

    const [one, other] = [await openClient(url), await openClient(url)]
    expect(new Set([...made.map(({ id }) => id), one.id, other.id]).size).toBe(names.length + 2)
    expect((await here().list()).map(({ name }) => name)).toEqual([...names].sort())

    // The identity 'alice-2' must not be affected by 'alice-2-3', whose name has the same prefix.
    await openClient(url, as('alice-2-3'))
    expect((await openClient(url, as('alice-2'))).id).toBe(made[4]?.id)
  })

  it('has a folder and files that only this user can read', async () => {
    const home = join(directory, 'made', 'here')
    chmodSync(directory, 0o755)
    const { storage, release } = await openPersistentIdentity({ name: 'alice', directory: home })
    await storage.commit(new Map([['ticket', new Uint8Array(9)]]))
    expect(statSync(home).mode & 0o777).toBe(0o700)

    for (const file of readdirSync(home)) {
      expect(statSync(join(home, file)).mode & 0o777).toBe(0o600)
    }

    await release()
    expect(readdirSync(home)).toEqual(['alice.sqlite'])
  })

  it('cannot be exported or forgotten before it exists', async () => {
    expect(await codeOf(here().forget('bob'))).toBe('identity-unknown')
    expect(await codeOf(here().export('bob', 'p'))).toBe('identity-unknown')
    expect(await identitiesIn(join(directory, 'nowhere')).list()).toEqual([])
  })

  it('is deleted with all its stored data by forget()', async () => {
    const { id } = await create('alice')
    const opened = await openPersistentIdentity({ name: 'alice', directory })
    await opened.storage.commit(new Map([['ticket', Uint8Array.of(1)]]))
    await opened.storage.lock('a lock')
    await here().forget('alice')
    expect(readdirSync(directory)).toEqual([])
    await opened.release()
    const next = await openPersistentIdentity({ name: 'alice', directory })
    expect(next.identity.id).not.toBe(id)
    expect(await next.storage.get('ticket')).toBeUndefined()
    await next.release()
  })

  it('is created once, even if two clients request it at the same time', async () => {
    const [bob, again] = await Promise.all([openClient(url, as('bob')), openClient(url, as('bob'))])
    expect(bob.id).toBe(again.id)
  })

  it('fails to open if its folder is not writable, with an error that includes the cause', async () => {
    writeFileSync(join(directory, 'a-file'), '')
    const inFile = { name: 'alice', directory: join(directory, 'a-file', 'under') }
    const error = await openPersistentIdentity(inFile).catch((problem: unknown) => problem)
    expect(error).toMatchObject({ code: 'storage-failed', cause: { code: 'ENOTDIR' } })
    mkdirSync(join(directory, 'bob.sqlite'))
    expect(await codeOf(openClient(url, as('bob')))).toBe('storage-failed')
  })

  it('is reported as damaged if its file was copied to another name', async () => {
    await create('alice')
    copyFileSync(join(directory, 'alice.sqlite'), join(directory, 'bob.sqlite'))
    expect(await codeOf(openClient(url, as('bob')))).toBe('identity-damaged')
  })
})

describe('several processes', () => {
  it('can use the same identity', async () => {
    const source = `const { id } = await connectByRelay(url, { identity: 'alice', directory })
      say(id)
      setInterval(() => {}, 1_000)`
    const all = Array.from({ length: 3 }, () => program(source))
    await expect.poll(() => all.every(({ output }) => output().length === 1), SLOWLY).toBe(true)
    const { id } = await openClient(url, as('alice'))
    expect(all.map(({ output }) => output()[0])).toEqual([id, id, id])
  })

  it('release their locks when they are killed', async () => {
    const { child, output } =
      program(`const { openPersistentIdentity } = await import('./client/core/identity/identity-manager.ts')
      const { storage } = await openPersistentIdentity({ name: 'alice', directory })
      await storage.lock('tab')
      say('locked')
      setInterval(() => {}, 1_000)`)

    await expect.poll(() => output(), SLOWLY).toEqual(['locked'])
    const { storage, release } = await openPersistentIdentity({ name: 'alice', directory })
    let isHeld = false
    const locking = storage.lock('tab').then(() => {
      isHeld = true
    })
    await new Promise((resolve) => setTimeout(resolve, 250))
    expect(isHeld).toBe(false)
    await kill(child)
    await locking
    await release()
  })
})

describe('a passphrase', () => {
  it('is required to open an identity that was created with it', async () => {
    const { id } = await create('alice', 'correct horse')
    expect(await here().list()).toEqual([{ name: 'alice', id, locked: true }])
    expect(await codeOf(openClient(url, as('alice')))).toBe('passphrase-missing')
    expect(await codeOf(openClient(url, as('alice', 'wrong')))).toBe('wrong-passphrase')
    expect((await openClient(url, as('alice', 'correct horse'))).id).toBe(id)
  })

  it('locks an identity that is created with it, and is refused for an identity that is not locked', async () => {
    const waypost = await openClient(url, as('alice', 'correct horse'))
    await waypost.close()
    expect(await codeOf(openClient(url, as('alice')))).toBe('passphrase-missing')
    await create('bob')
    expect(await codeOf(openClient(url, as('bob', 'correct horse')))).toBe('wrong-passphrase')
  })
})

describe('a backup', () => {
  it('transfers an identity to another folder, under a new name and passphrase', async () => {
    const there = identitiesIn(join(directory, 'elsewhere'))
    const { id } = await create('alice')
    const backup = await here().export('alice', 'of the backup')
    expect(await there.import('Alice B', backup, 'x').catch((error) => error.name)).toBe(
      'RangeError',
    )
    expect(await there.import('bob', backup, 'of the backup', { lock: 'of bob' })).toBe(id)
    expect(await there.list()).toEqual([{ name: 'bob', id, locked: true }])
    const bob = { ...as('bob', 'of bob'), directory: join(directory, 'elsewhere') }
    expect((await openClient(url, bob)).id).toBe(id)
  })

  it('of a locked identity can be exported only with that identity’s passphrase', async () => {
    const { id } = await create('alice', 'of alice')
    expect(await codeOf(here().export('alice', 'of the backup'))).toBe('passphrase-missing')
    expect(await codeOf(here().export('alice', 'p', { unlock: 'of the backup' }))).toBe(
      'wrong-passphrase',
    )
    const backup = await here().export('alice', 'of the backup', { unlock: 'of alice' })
    expect(await here().import('bob', backup, 'of the backup')).toBe(id)
  })

  it('can be exported while the identity is in use', async () => {
    const { id } = await openClient(url, as('alice'))
    expect(await here().import('copy', await here().export('alice', 'p'), 'p')).toBe(id)
  })

  it('that cannot be imported causes an error with the reason, and changes nothing', async () => {
    const { id } = await create('alice')
    const backup = await here().export('alice', 'p')
    expect(await codeOf(here().import('alice', backup, 'p'))).toBe('identity-taken')
    expect(await codeOf(here().import('bob', backup, 'q'))).toBe('wrong-passphrase')
    expect(await codeOf(here().import('bob', backup.slice(0, -3), 'p'))).toBe('backup-damaged')
    expect(await codeOf(here().import('bob', backup.replace('-1-', '-2-'), 'p'))).toBe(
      'backup-damaged',
    )
    expect(await here().list()).toEqual([{ name: 'alice', id, locked: false }])
  })

  it('restores the identity itself, but not the data that was stored with it', async () => {
    const opened = await openPersistentIdentity({ name: 'alice', directory })
    await opened.storage.commit(new Map([['ticket', Uint8Array.of(1)]]))
    await opened.release()
    const backup = await here().export('alice', 'p')
    await here().forget('alice')
    await here().import('alice', backup, 'p')
    const again = await openPersistentIdentity({ name: 'alice', directory })
    expect(again.identity.id).toBe(opened.identity.id)
    const keys = (await again.storage.list('')).map(([key]) => key)
    expect(keys.filter((key) => !key.startsWith('connections/'))).toEqual([])
    await again.release()
  })
})
