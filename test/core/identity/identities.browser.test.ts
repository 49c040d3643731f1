// Tests identities in Chromium: across reloads, in two tabs and in another browser. Also checks
// what a script in the page can read from IndexedDB.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { IDENTITY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { makeBackup } from '../../../protocol/core/identity/storage/backup.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Connects and stores the client in the global `waypost`. Returns the client's id, or the error
 * code.
 */
function connects(
  page: Page,
  identity: string | { name: string; passphrase: string },
): Promise<string> {
  return page.evaluate(
    async ([url, identity]) => {
      try {
        const waypost = await sdk.connect(url, { identity })
        Object.assign(globalThis, { waypost })
        return waypost.id
      } catch (error) {
        if (error instanceof sdk.WaypostError) {
          return error.reason ?? error.code
        }

        throw error
      }
    },
    [edge.url, identity] as const,
  )
}

async function reloads(page: Page): Promise<void> {
  await page.reload()
  await page.waitForFunction('globalThis.ready === true')
}

/** Calls a method of the identities API in the page. Returns the result, or the error code. */
function identitiesOf(page: Page, call: string, ...args: readonly unknown[]): Promise<unknown> {
  return page.evaluate(
    async ([call, args]) => {
      try {
        const calls = sdk.identities as unknown as Record<
          string,
          (...args: unknown[]) => Promise<unknown>
        >

        return await calls[call as string]?.(...(args as unknown[]))
      } catch (error) {
        if (error instanceof sdk.WaypostError) {
          return error.reason ?? error.code
        }

        throw error
      }
    },
    [call, args] as const,
  )
}

/**
 * Returns the contents of all the origin's databases as text, with bytes in hexadecimal. The text
 * for a CryptoKey states whether the page can export that key.
 */
function everythingKept(page: Page): Promise<string[]> {
  return page.evaluate(async () => {
    const said: string[] = []
    const asked = <Result>(request: IDBRequest<Result>) =>
      new Promise<Result>((resolve, reject) => {
        request.onsuccess = () => resolve(request.result)
        request.onerror = () => reject(request.error)
      })

    const say = async (value: unknown): Promise<void> => {
      if (value instanceof CryptoKey) {
        const taken = await crypto.subtle.exportKey('raw', value).then(
          () => 'can be taken out',
          (error: DOMException) => error.name,
        )
        said.push(`key ${value.type} ${value.algorithm.name} ${value.extractable} ${taken}`)
      } else if (value instanceof Uint8Array) {
        said.push([...value].map((byte) => byte.toString(16).padStart(2, '0')).join(''))
      } else if (typeof value === 'object' && value !== null) {
        for (const each of Object.values(value)) {
          await say(each)
        }
      } else {
        said.push(String(value))
      }
    }

    for (const { name } of await indexedDB.databases()) {
      const database = await asked(indexedDB.open(name as string))
      for (const store of database.objectStoreNames) {
        const objects = database.transaction(store).objectStore(store)
        const [keys, values] = await Promise.all([
          asked(objects.getAllKeys()),
          asked(objects.getAll()),
        ])
        for (const each of [...keys, ...values]) {
          await say(each)
        }
      }

      database.close()
    }

    return said
  })
}

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

describe('an identity', () => {
  it('is the same after a reload, and other peers see the same id', async () => {
    const [alice, bob] = await Promise.all([browser.page(), browser.page()])
    const id = await connects(alice, 'alice')
    expect(id).toMatch(/^b[a-z2-7]{55}$/)
    const meets = (page: Page) =>
      page.evaluate(async () => {
        const { waypost } = globalThis as unknown as {
          waypost: import('../../../client/index.ts').Waypost
        }
        return (await waypost.room('identities').ready).peers.map(({ id }) => id)
      })

    await meets(alice)
    await reloads(alice)
    expect(await connects(alice, 'alice')).toBe(id)
    await meets(alice)
    await connects(bob, 'bob')
    await expect.poll(() => meets(bob)).toContain(id)
    expect(await identitiesOf(alice, 'list')).toEqual([{ name: 'alice', id, locked: false }])
  })

  it('can be opened after each of several reloads, even though the page never closes it', async () => {
    const page = await browser.page()
    const id = await connects(page, 'alice')

    for (let i = 0; i < 4; i++) {
      await reloads(page)
      expect(await connects(page, 'alice')).toBe(id)
    }
  })

  it('is generated afresh for each tab that connects without an identity name', async () => {
    const one = await browser.page()
    const two = await browser.tabBeside(one)
    const idOf = (page: Page) => page.evaluate(async (url) => (await sdk.connect(url)).id, edge.url)
    expect(await idOf(one)).not.toBe(await idOf(two))
    expect(await everythingKept(one)).toEqual([])
  })
})

describe('two tabs', () => {
  it('share an identity, even if both create it at once', async () => {
    const one = await browser.page()
    const two = await browser.tabBeside(one)
    const [id, other] = await Promise.all([connects(one, 'alice'), connects(two, 'alice')])
    expect(id).toMatch(/^b/)
    expect(other).toBe(id)
  })

  it('both lose an identity when one of them calls forget()', async () => {
    const one = await browser.page()
    const two = await browser.tabBeside(one)
    const id = await connects(one, 'alice')
    await identitiesOf(two, 'forget', 'alice')
    expect(await everythingKept(one)).toEqual([])
    expect(await identitiesOf(two, 'forget', 'alice')).toBe('identity-unknown')
    expect(await connects(two, 'alice')).not.toBe(id)
  })
})

describe('a backup', () => {
  it('transfers an identity to another browser', async () => {
    const [here, there] = await Promise.all([browser.page(), browser.page()])
    const id = await connects(here, 'alice')
    const backup = await identitiesOf(here, 'export', 'alice', 'correct horse')
    expect(await identitiesOf(there, 'import', 'alice', backup, 'wrong horse')).toBe(
      'wrong-passphrase',
    )
    expect(await identitiesOf(there, 'import', 'alice', `${backup}x`, 'correct horse')).toBe(
      'backup-damaged',
    )
    expect(await identitiesOf(there, 'import', 'alice', backup, 'correct horse')).toBe(id)
    expect(await identitiesOf(there, 'import', 'alice', backup, 'correct horse')).toBe(
      'identity-taken',
    )
    expect(await connects(there, 'alice')).toBe(id)
  })
})

describe('an identity in IndexedDB', () => {
  const ROOT = Uint8Array.from({ length: 32 }, (_, i) => i * 7 + 1)

  it.each([undefined, 'correct horse'])(
    'is stored with a non-extractable key, and without a plaintext seed (lock: %s)',
    async (lock) => {
      const subtle = crypto.subtle as unknown as Subtle
      const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
      const suite = await chooseSuite({ subtle, random })
      const backup = await makeBackup({ subtle, suite }, ROOT, 'p')
      const { id } = await identityFromRoot(suite, ROOT)
      const seed = await suite.hash.expand(ROOT, IDENTITY_LABEL, 32)

      const page = await browser.page()
      const imported = await identitiesOf(page, 'import', 'alice', backup, 'p', lock && { lock })
      expect(imported).toBe(peerIdText(id))
      const identity = lock === undefined ? 'alice' : { name: 'alice', passphrase: lock }
      expect(await connects(page, identity)).toBe(peerIdText(id))
      const kept = await everythingKept(page)
      expect(kept).toContain('key secret AES-GCM false InvalidAccessError')
      expect(kept.filter((each) => each.startsWith('key '))).toHaveLength(1)

      // The id is stored in plaintext, so finding it confirms that this search works.
      expect(kept.join(' ')).toContain(hex(id))

      for (const secret of [ROOT, seed]) {
        expect(kept.join(' ')).not.toContain(hex(secret).slice(0, 16))
        expect(kept.join(' ')).not.toContain(hex(secret).slice(-16))
      }
    },
  )

  it('opens only with its passphrase if it is locked', async () => {
    const page = await browser.page()
    const id = await connects(page, { name: 'alice', passphrase: 'correct horse' })
    await reloads(page)
    expect(await connects(page, 'alice')).toBe('passphrase-missing')
    expect(await connects(page, { name: 'alice', passphrase: 'wrong' })).toBe('wrong-passphrase')
    expect(await connects(page, { name: 'alice', passphrase: 'correct horse' })).toBe(id)
  })

  it('is reported as damaged if its record was modified', async () => {
    const page = await browser.page()
    await connects(page, 'alice')
    await reloads(page)
    const change = (how: string) =>
      page.evaluate(async (how) => {
        const database = await new Promise<IDBDatabase>((resolve) => {
          const request = indexedDB.open('waypost identity alice')
          request.onsuccess = () => resolve(request.result)
        })
        const store = database.transaction('rows', 'readwrite').objectStore('rows')
        await new Promise<void>((resolve) => {
          const reading = store.get('~identity')
          reading.onsuccess = () => {
            const stored = reading.result
            if (how === 'a bit') {
              stored.sealed[20] ^= 1
            }

            store.put(how === 'a bit' ? stored : { rowKey: '~identity' }).onsuccess = () =>
              resolve()
          }
        })

        database.close()
      }, how)

    await change('a bit')
    expect(await connects(page, 'alice')).toBe('identity-damaged')
    await change('all of it')
    expect(await connects(page, 'alice')).toBe('identity-damaged')
    expect(await identitiesOf(page, 'list')).toEqual([
      { name: 'alice', id: undefined, locked: false },
    ])
    await identitiesOf(page, 'forget', 'alice')
    expect(await connects(page, 'alice')).toMatch(/^b/)
  })
})

describe('a page', () => {
  const bootstrap = {
    version: { software: '1', wire: WIRE_VERSION },
    network: 'default',
    iceServers: [],
  }

  /** Opens the page over HTTP, at an address that the browser does not treat as local. */
  async function onPlainHttp(page: Page): Promise<void> {
    await page.route('http://plain.test/**', async (route) => {
      const { pathname } = new URL(route.request().url())
      if (pathname === '/v1/bootstrap') {
        return route.fulfill({ json: bootstrap })
      }

      return route.fulfill({
        response: await route.fetch({ url: new URL(pathname, browser.url).href }),
      })
    })

    await page.goto('http://plain.test/')
    await page.waitForFunction('globalThis.ready === true')
  }

  const tries = (page: Page) =>
    page.evaluate(async () => {
      const edge = new URL('/', location.href).href
      const failing = await sdk
        .connect(edge, { identity: 'alice' })
        .catch((error: unknown) => error)
      const [code, message] =
        failing instanceof sdk.WaypostError
          ? [failing.code, failing.message]
          : ['none', String(failing)]
      const listing = await sdk.identities.list().catch((error) => error.code as string)
      const { id } = await sdk.connect(edge)

      return { code, message, listing, id: id as string }
    })

  it('that lacks crypto.subtle cannot store an identity, but can still connect', async () => {
    const page = await browser.page()
    await onPlainHttp(page)
    expect(await page.evaluate(() => isSecureContext)).toBe(false)
    expect(await tries(page)).toEqual({
      code: 'unsupported',
      message: expect.stringContaining('crypto.subtle'),
      listing: 'unsupported',
      id: expect.stringMatching(/^b/),
    })
  })

  it.each<[string, string, string]>([
    [
      'without IndexedDB',
      'unsupported',
      `Object.defineProperty(globalThis, 'indexedDB', { value: undefined })`,
    ],
    [
      'that is denied access to IndexedDB',
      'storage-failed',
      `for (const name of ['open', 'databases'])
        IDBFactory.prototype[name] = () => { throw new DOMException('not here', 'SecurityError') }`,
    ],
  ])('%s cannot store an identity, but can connect', async (_, code, without) => {
    const page = await browser.page()
    await page.route('**/v1/bootstrap*', (route) => route.fulfill({ json: bootstrap }))
    await page.evaluate(without)
    expect(await tries(page)).toEqual({
      code,
      message: expect.stringContaining('IndexedDB'),
      listing: code,
      id: expect.stringMatching(/^b/),
    })
  })
})
