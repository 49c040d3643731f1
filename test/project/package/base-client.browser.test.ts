// Tests mail, topics and the DHT with `waypost/base`, in an app that Vite builds from the package.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { AppOrigin } from '../../features/server/app-origin.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { ChatPage, hidePostQuantum } from '../../support/pages/chat-page.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const PATIENCE = { timeout: 30_000 }

/** The fragment holds a user's name, or the address of an open edge. */
const START = `import { createClient } from 'waypost/base'
const place = location.hash.slice(1)
const options = JSON.parse(decodeURIComponent(location.search.slice(1)) || '{}')
const waypost = createClient(
  place.startsWith('http') ? { edge: place, identity: options.identity } : { edge: location.origin, auth: '/api/' + place },
)
const received = []
Object.assign(globalThis, { waypost, received })`

/**
 * Each page has `pass(other)`, after which the other one has `received` a greeting. `bytesMax` is 3%
 * above what we last measured.
 */
const ROLES = {
  mail: {
    source: `import { openMail } from 'waypost/mail'
      const dm = openMail(waypost).channel('dm')
      dm.on('message', (text) => received.push(text))
      globalThis.opened = waypost.ready
      globalThis.pass = (to) => dm.send('Hello', { to })`,
    options: { identity: 'me' },
    bytesMax: 108_500,
  },
  'a topic': {
    source: `import { openTopic } from 'waypost/topics'
      const topic = openTopic(waypost, 'news', { mesh: options.mesh })
      topic.on('message', (text) => received.push(text))
      globalThis.opened = topic.ready
      globalThis.pass = () => topic.send('Hello')`,
    options: {},
    bytesMax: 64_900,
  },
  'the DHT': {
    source: `import { openDht } from 'waypost/dht'
      const dht = openDht(waypost, { mesh: options.mesh })
      globalThis.opened = dht.ready
      globalThis.pass = () => dht.put(new TextEncoder().encode('Hello'))
      globalThis.collect = async (cid) => received.push(new TextDecoder().decode(await dht.get(cid)))`,
    options: {},
    bytesMax: 73_100,
  },
}

let browser: TestBrowser
let openEdge: LocalEdge

beforeAll(async () => {
  ;[browser, openEdge] = await Promise.all([TestBrowser.launch(), LocalEdge.start()])
})
afterEach(() => browser.closePages())
afterAll(() => Promise.all([browser.close(), openEdge.stop()]))

async function openPair(visit: (page: Page, user: string) => Promise<unknown>) {
  const pages = [await browser.emptyPage(), await browser.emptyPage()] as const
  for (const [index, page] of pages.entries()) {
    await visit(page, `user-${index}`)
    await page.waitForFunction('globalThis.opened', undefined, { polling: 50 })
    await page.evaluate('opened.then(() => {})')
  }

  return pages
}

async function expectGreeting([ada, bob]: readonly [Page, Page]): Promise<void> {
  const to = await bob.evaluate('waypost.userId ? { userId: waypost.userId } : waypost.id')
  const result = await ada.evaluate(`pass(${JSON.stringify(to)}).then(String)`)
  await bob.evaluate(`globalThis.collect?.('${result}')`)

  await expect.poll(() => bob.evaluate('received'), PATIENCE).toEqual(['Hello'])
}

describe.each(Object.entries(ROLES))('%s', (role, { source, options, bytesMax }) => {
  let site: ChatPage
  beforeAll(async () => {
    site = await ChatPage.build(`${START}\n${source}`)
  })
  afterAll(() => site.close())

  it('loads neither rooms nor reports', async () => {
    const pages = await openPair((page) => site.open(page, openEdge.url, options))
    await expectGreeting(pages)
    await pages[1].waitForTimeout(2_000) // Reports would start within that time.

    const { files, gzippedBytes } = site.scriptsOf(pages[1])
    expect(files.join()).not.toMatch(/rooms|reports|connections|overlay/)
    expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(bytesMax)
  })

  it('works with logins, and without native post-quantum algorithms', async () => {
    const app = await AppOrigin.start(`${START}\n${source}`)
    onTestFinished(() => app.close())

    const pages = await openPair(async (page, user) => {
      await page.addInitScript(hidePostQuantum)
      await page.goto(`${app.url}#${user}`)
    })

    await expectGreeting(pages)
  })

  // Mail has no mesh.
  if (role !== 'mail') {
    it('loads the rooms for its mesh, and links two pages directly', async () => {
      const pages = await openPair((page) => site.open(page, openEdge.url, { mesh: true }))
      await expectGreeting(pages)

      const listPaths = () => pages[0].evaluate('waypost.status().links.map(({ via }) => via)')
      await expect.poll(listPaths, PATIENCE).toContain('direct')
    })
  }
})
