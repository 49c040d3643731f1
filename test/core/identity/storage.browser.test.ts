// The storage of identities in a real browser. Runs the checks of storage-suite.ts in a page, and
// tests what only IndexedDB does: a full disk, a deleted database, and a tab that crashes.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import { PERSISTENCE_CHECKS, STORAGE_CHECKS } from './storage-suite.ts'

declare global {
  var storages: Pick<
    typeof import('../../../client/core/identity/identity-manager.ts'),
    'openPersistentIdentity'
  > &
    typeof import('../../../client/core/identity/identities.ts') &
    typeof import('./storage-suite.ts')
  var opened: import('./storage-suite.ts').Opened
}

const SOURCE = `
export { openPersistentIdentity } from './client/core/identity/identity-manager.ts'
export { identitiesIn } from './client/core/identity/identities.ts'
export { bytesOf, PERSISTENCE_CHECKS, STORAGE_CHECKS } from './test/core/identity/storage-suite.ts'`
const DATABASE = 'waypost identity alice'

let browser: TestBrowser
let script: string
const pages: Page[] = []

beforeAll(async () => {
  ;[browser, script] = await Promise.all([TestBrowser.launch(), pageScript('storages', SOURCE)])
})
afterEach(async () => {
  await Promise.all(pages.splice(0).map((page) => page.context().close()))
})
afterAll(async () => {
  await browser?.close()
})

/**
 * Opens a page in a new browser profile. If `beside` is given, the page opens as another tab in
 * that page's profile.
 */
async function page(beside?: Page): Promise<Page> {
  const made = beside === undefined ? await browser.page() : await browser.tabBeside(beside)
  pages.push(made)
  await made.evaluate(script)

  return made
}

const opens = (page: Page) =>
  page.evaluate(async () => {
    globalThis.opened = await storages.openPersistentIdentity('alice')
  })

/**
 * Commits a value of `length` bytes for each seed, or a deletion for null. Returns 'done' or the
 * error code.
 */
const commits = (page: Page, changes: Record<string, number | null>, length = 10) =>
  page.evaluate(
    async ([changes, length]) => {
      const bytes = Object.entries(changes).map(
        ([key, seed]) => [key, seed === null ? undefined : storages.bytesOf(seed, length)] as const,
      )
      return opened.storage.commit(new Map(bytes)).then(
        () => 'done',
        (error: { code?: string; reason?: string }) => error.reason ?? error.code ?? String(error),
      )
    },
    [changes, length] as const,
  )

const lists = (page: Page) =>
  page.evaluate(async () => (await opened.storage.list('')).map(([key]) => key).sort())

const closeBeforeNextTransaction = (page: Page) =>
  page.evaluate(() => {
    const { transaction } = IDBDatabase.prototype
    IDBDatabase.prototype.transaction = function (...args) {
      IDBDatabase.prototype.transaction = transaction
      this.close()
      return transaction.apply(this, args)
    }
  })

describe('storage in IndexedDB', () => {
  it.each(Object.keys({ ...STORAGE_CHECKS, ...PERSISTENCE_CHECKS }))('%s', async (name) => {
    const tab = await page()
    await tab.evaluate(async (name) => {
      const host = {
        open: (name: string) => storages.openPersistentIdentity(name),
        forget: (name: string) => storages.identitiesIn().forget(name),
      }
      await { ...storages.STORAGE_CHECKS, ...storages.PERSISTENCE_CHECKS }[name]?.(host)
    }, name)
  })

  it('reads values above 64 kB, which Chromium keeps in separate files', async () => {
    const tab = await browser.pageOnDisk()
    pages.push(tab)
    await tab.evaluate(script)
    await opens(tab)
    expect(await commits(tab, { first: 1, second: 2 }, 300_000)).toBe('done')
    await tab.reload()
    await tab.evaluate(script)
    await opens(tab)

    for (let read = 0; read < 20; read++) {
      expect(await lists(tab)).toEqual(['first', 'second'])
    }
  })

  it('survives a reload, and does not store keys or values in plaintext', async () => {
    const tab = await page()
    await opens(tab)
    expect(await commits(tab, { 'outbox/carol': 1, 'inbox/7': 2 })).toBe('done')
    await tab.reload()
    await tab.evaluate(script)
    await opens(tab)
    expect(await lists(tab)).toEqual(['inbox/7', 'outbox/carol'])
    const { value, stored } = await tab.evaluate(async (name) => {
      const database = await new Promise<IDBDatabase>((resolve) => {
        const request = indexedDB.open(name)
        request.onsuccess = () => resolve(request.result)
      })
      const rows = await new Promise<object[]>((resolve) => {
        const request = database.transaction('rows').objectStore('rows').getAll()
        request.onsuccess = () => resolve(request.result)
      })
      database.close()
      const asText = (_: string, value: unknown) =>
        value instanceof Uint8Array ? value.join(' ') : value

      return { value: storages.bytesOf(1, 10).join(' '), stored: JSON.stringify(rows, asText) }
    }, DATABASE)

    expect(stored.length).toBeGreaterThan(300)

    for (const word of ['carol', 'outbox', 'inbox', value]) {
      expect(stored).not.toContain(word)
    }
  })

  it('changes nothing if a commit fails on a full disk, and works again when there is space', async () => {
    const tab = await page()
    const session = await tab.context().newCDPSession(tab)
    const origin = new URL(browser.url).origin

    // Chromium caches the free space for a while, so the quota must be set before the first write.
    await session.send('Storage.overrideQuotaForOrigin', { origin, quotaSize: 500_000 })
    await opens(tab)
    expect(await commits(tab, { a: 1, b: 2 })).toBe('done')
    const many = Object.fromEntries(Array.from({ length: 30 }, (_, i) => [`${i}`, i]))
    expect(await commits(tab, { ...many, a: 3, b: null }, 60_000)).toBe('storage-failed')
    expect(await commits(tab, { a: 3, b: null, c: 4 }, 1_000_000)).toBe('storage-failed')
    expect(await lists(tab)).toEqual(['a', 'b'])
    await session.send('Storage.overrideQuotaForOrigin', { origin })
    expect(await commits(tab, many, 60_000)).toBe('done')
    expect(await lists(tab)).toEqual([...Object.keys(many), 'a', 'b'].sort())
  })

  it('reopens a connection that was closed without an event', async () => {
    const tab = await page()
    await opens(tab)
    await closeBeforeNextTransaction(tab)

    expect(await commits(tab, { a: 1 })).toBe('done')
    expect(await lists(tab)).toEqual(['a'])
  })

  it('reports an eviction at once, and never writes into the database that follows', async () => {
    const tab = await page()
    await opens(tab)
    const session = await tab.context().newCDPSession(tab)
    const origin = new URL(browser.url).origin

    await session.send('Storage.clearDataForOrigin', { origin, storageTypes: 'all' })
    const code = await tab.evaluate('opened.lifecycle.ended.then(({ reason }) => reason)')
    expect(code).toBe('storage-evicted')
    expect(await tab.evaluate('indexedDB.databases()')).toEqual([])

    await opens(await page(tab))
    expect(await commits(tab, { a: 1 })).toBe('storage-evicted')
  })

  it('lets the site’s data be cleared, and then fails commits until it is reopened', async () => {
    const tab = await page()
    await opens(tab)
    await commits(tab, { a: 1 })
    const other = await page(tab)
    await other.evaluate(
      (name) =>
        new Promise<void>((resolve) => {
          indexedDB.deleteDatabase(name).onsuccess = () => resolve()
        }),
      DATABASE,
    )

    expect(await commits(tab, { b: 1 })).toBe('storage-evicted')
    await opens(tab)
    expect(await lists(tab)).toEqual([])
    expect(await commits(tab, { b: 1 })).toBe('done')
  })

  it('preserves every acknowledged commit when its tab is killed, and applies the pending one atomically', async () => {
    let beside = await page()
    let said = 0

    for (let round = 0; round < 4; round++) {
      const tab = await page(beside)
      await opens(tab)
      const found = await tab.evaluate(async () => {
        const entries = await opened.storage.list('')
        return entries.map(([, value]) => new TextDecoder().decode(value))
      })
      const numbers = new Set(found.map((text) => Number(text.split(' ')[0])))
      expect(found.length).toBe(said === 0 ? found.length : 10)
      expect(numbers.size).toBeLessThanOrEqual(1)
      const last = [...numbers][0] ?? 0
      expect(last).toBeGreaterThanOrEqual(said)
      tab.on('console', (message) => {
        if (message.text().startsWith('committed ')) {
          said = Number(message.text().slice(10))
        }
      })

      await tab.evaluate((last) => {
        void (async () => {
          for (let number = last + 1; ; number++) {
            const value = new TextEncoder().encode(
              `${number} ${'x'.repeat((number * 977) % 20_000)}`,
            )
            await opened.storage.commit(
              new Map(Array.from({ length: 10 }, (_, i) => [`${i}`, value])),
            )
            console.log(`committed ${number}`)
          }
        })()
      }, last)

      await expect.poll(() => said, { interval: 5 }).toBeGreaterThan(last)
      await new Promise((resolve) => setTimeout(resolve, Math.random() * 200))
      await browser.killPage(tab)
      beside = await page(beside)
    }

    expect(said).toBeGreaterThan(3)
  })
})
