// Tests which scripts a page loads and when, if the application bundles the package with Vite.
// `npm run size` shows what the sizes consist of.

import type { Page, Route } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { bundlePageClient } from '../../../scripts/client-bundle.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { ChatPage, hidePostQuantum } from '../../support/pages/chat-page.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

/**
 * These limits catch regressions, so each is 3% above what we last measured. Only the total is that
 * of a browser without native post-quantum algorithms.
 */
const FIRST_BYTES_MAX = 78_300
const TOTAL_BYTES_MAX = 96_200

/** Keeps the page from loading any script that its HTML does not name. */
async function withholdLazyScripts(page: Page, withhold: (route: Route) => unknown = () => {}) {
  const html = await (await fetch(chat.url)).text()
  const isLazy = ({ pathname }: URL) => pathname.startsWith('/assets/') && !html.includes(pathname)
  await page.route(isLazy, withhold)
}

let browser: TestBrowser
let edge: LocalEdge
let chat: ChatPage

beforeAll(async () => {
  ;[browser, edge, chat] = await Promise.all([
    TestBrowser.launch(),
    LocalEdge.start(),
    ChatPage.build(),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await Promise.all([browser?.close(), edge?.stop(), chat?.close()])
})

const filesOf = (page: Page) => chat.scriptsOf(page).files

it('the first message needs only the scripts that the page names', async () => {
  const pages = await chat.openPair(browser, edge.url, withholdLazyScripts)

  for (const { files, gzippedBytes } of pages.map((page) => chat.scriptsOf(page))) {
    expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(FIRST_BYTES_MAX)
  }
})

it('a page without ML-KEM opens its socket while it downloads that', async () => {
  const pages = await chat.openPair(browser, edge.url, async (page) => {
    const socket = page.waitForEvent('websocket')
    await page.addInitScript(hidePostQuantum)
    await page.route(/\/hybrid-kem-/, (route) => socket.then(() => route.continue()))
  })

  expect(filesOf(pages[1])).toContain('hybrid-kem')
})

it('a login starts all of its downloads at once', async () => {
  const page = await browser.emptyPage()
  const requested: string[] = []
  await page.addInitScript(hidePostQuantum)
  await page.route(/\/login$/, (route) => void requested.push(route.request().url()))
  await withholdLazyScripts(page, (route) => requested.push(route.request().url()))

  await chat.open(page, edge.url, { auth: '/login' })

  for (const url of [
    /\/noble-/,
    /\/identity-manager-/,
    /\/user-checks-/,
    /\/login\d?-/,
    /\/login$/,
  ]) {
    await expect.poll(() => requested).toContainEqual(expect.stringMatching(url))
  }
})

it('the client tries again if a stored identity fails to download ML-DSA', async () => {
  const page = await browser.emptyPage()
  await page.addInitScript(hidePostQuantum)
  await page.route(/\/assets\/noble-/, (route) => route.abort(), { times: 3 })

  await chat.open(page, edge.url, { identity: 'ada' })

  await page.waitForFunction('globalThis.room', undefined, { polling: 50 })
  expect(filesOf(page)).toContain('noble')
})

it('a page that only chats never loads the code for streams or for other features', async () => {
  const [page] = await chat.openPair(browser, edge.url, async (page) => {
    await page.addInitScript(hidePostQuantum)
    await page.clock.install()
    // A jump of the clock can make a round trip look slow, which the page would want to report.
    await page.route(/\/assets\/telemetry-/, () => {})
  })

  await expect.poll(() => page.clock.runFor(1_000).then(() => filesOf(page))).toContain('reports')

  // Any further timer gets its chance to load something.
  for (let second = 0; second < 12; second++) {
    await page.clock.runFor(1_000)
    await page.evaluate(`room.channel('chat').send('Still here')`)
  }

  const { files, gzippedBytes } = chat.scriptsOf(page)
  expect(files).not.toContain('streaming')
  expect(files).not.toContain('user-checks')
  expect(files).not.toContain('noble-classical')
  expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(TOTAL_BYTES_MAX)
})

it('a page rejoins after an outage of the edge, although its site has gone down too', async () => {
  const pages = await chat.openPair(browser, edge.url)
  for (const page of pages) {
    await expect.poll(() => filesOf(page)).toContain('reports')
    await withholdLazyScripts(page, (route) => route.abort())
    await page.evaluate(
      `globalThis.states = []; void room.on('state', () => states.push(room.state))`,
    )
  }

  await edge.restart({})

  for (const page of pages) {
    await expect.poll(() => page.evaluate('states.at(-1)')).toBe('online')
  }

  await pages[0].evaluate(`room.channel('chat').send('Back again')`)
})

const SEND_FILE = `room.channel('files').sendFile(new Blob(['hello']), { to: room.peers[0] }).then(() => true)`
const ACCEPT_FILES = `void room.channel('files').on('file', (file) => file.accept())`

it('pages that listen for files can exchange them after the site has gone down', async () => {
  const pages = await chat.openPair(browser, edge.url)
  for (const page of pages) {
    await page.evaluate(ACCEPT_FILES)
    await expect.poll(() => filesOf(page)).toContain('streaming')
    await withholdLazyScripts(page, (route) => route.abort())
  }

  expect(await pages[0].evaluate(SEND_FILE)).toBe(true)
})

it('the first `sendFile` says to reload the page if a new release has removed its code', async () => {
  const [sender] = await chat.openPair(browser, edge.url)
  await sender.route(/\/assets\/streaming-/, (route) => route.fulfill({ status: 404 }))
  expect(
    await sender.evaluate(`${SEND_FILE}.catch(({ code, message, hint }) => [code, message, hint])`),
  ).toEqual([
    'edge-unreachable',
    expect.stringContaining('a part of the client did not load'),
    expect.stringMatching(/new release.*reload the page/),
  ])
})

it('a file arrives although the receiver at first fails to load the code for it', async () => {
  const [sender, receiver] = await chat.openPair(browser, edge.url)
  await receiver.route(/\/assets\/streaming-/, (route) => route.abort())
  const failure = receiver.waitForEvent('requestfailed')
  const sending = sender.evaluate(SEND_FILE)
  await failure
  await receiver.unrouteAll()
  await receiver.evaluate(ACCEPT_FILES)
  expect(await sending).toBe(true)
})

it('a page without a bundler starts from one file, which has no lattice algorithm', async () => {
  const files = await bundlePageClient()
  const entry = files.find(({ isEntry }) => isEntry)

  expect(entry?.imports).toEqual([])
  expect(entry?.moduleIds.join()).not.toMatch(/ml-kem|ml-dsa|noble-classical/)
})
