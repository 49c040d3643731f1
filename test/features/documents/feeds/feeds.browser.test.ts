// Tests a feed in Chromium, with IndexedDB, a password, and an edge without logins.

import type { Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { ChatPage } from '../../../support/pages/chat-page.ts'
import { pageScript } from '../../../support/pages/page-script.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const APP = `import { createClient } from './client/index.ts'
import { openFeed } from './client/features/documents/feeds/index.ts'
export async function open(edge, password) {
  const room = createClient({ edge, identity: 'me' }).room('team', { password })
  globalThis.feed = await openFeed(room, 'chat').ready
}`

const postsOf = (page: Page) =>
  page.evaluate("feed.posts.map(({ content, isPending }) => content + (isPending ? '?' : ''))")

it('keeps its page and a pending post through a killed edge and a reload', async () => {
  const [edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    pageScript('app', APP),
  ])
  onTestFinished(() => edge.stop())
  onTestFinished(() => browser.close())

  const password = crypto.randomUUID()
  const openIn = async (page: Page) => {
    await page.evaluate(script)
    await page.evaluate(`app.open('${edge.url}', '${password}')`)
    return page
  }

  const ada = await openIn(await browser.page())
  await ada.evaluate("feed.post('one')")
  await edge.kill()
  await ada.evaluate("void feed.post('two')")
  const second = await openIn(await browser.tabBeside(ada))
  await ada.reload()
  expect(await postsOf(await openIn(ada))).toEqual(['one', 'two?'])

  await edge.up()
  const bob = await openIn(await browser.page())
  for (const page of [ada, second, bob]) {
    await expect.poll(() => postsOf(page), { timeout: 40_000 }).toEqual(['one', 'two'])
  }

  expect(await bob.evaluate('feed.count')).toBe(2)
  expect(await bob.evaluate('feed.delete(feed.posts[0].id).catch(({ code }) => code)')).toBe(
    'not-allowed',
  )
})

/** 3% above what we last measured. */
const FEED_PAGE_BYTES_MAX = 153_400

const FEED_PAGE = `import { createClient } from 'waypost'
import { openFeed } from 'waypost/feeds'
const waypost = createClient({ edge: location.hash.slice(1), identity: 'me' })
globalThis.feed = openFeed(waypost.room('team', { password: crypto.randomUUID() }), 'chat')`

it("loads none of the documents' code for a room's feed", async () => {
  const [edge, browser, site] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    ChatPage.build(FEED_PAGE),
  ])
  onTestFinished(() => edge.stop())
  onTestFinished(() => browser.close())
  onTestFinished(() => site.close())

  const page = await browser.emptyPage()
  await site.open(page, edge.url)
  await page.waitForFunction('globalThis.feed', undefined, { polling: 50 })
  await page.evaluate("feed.post('Hello')")
  await expect.poll(() => site.scriptsOf(page).files).toContain('reports') // These load last.
  await page.waitForLoadState('networkidle')

  const { files, gzippedBytes } = site.scriptsOf(page)
  expect(files.join()).not.toMatch(/yjs|replica/)
  expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(FEED_PAGE_BYTES_MAX)
})
