// Counts the round trips of a logged-in user's visit in Chromium, at any speed of the machine.
//
// All that the page sends is held back. The test waits until the page has asked for what it needs
// in the current round trip, and then lets just that much through. Nothing passes after the last
// one, so a page that needs another never gets its posts.

import type { Page, Route } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { AppOrigin } from '../../server/app-origin.ts'

const APP = `import { createClient } from 'waypost'
import { openFeed } from 'waypost/feeds'
const waypost = createClient({ edge: location.search.slice(1) || location.origin, auth: '/api/' + location.hash.slice(1) })
globalThis.feed = openFeed(waypost.room('team'), 'general')`

const PATIENCE = { timeout: 30_000 }
const LAZY_SCRIPTS = ['login', 'tokens', 'identity-manager', 'user-checks', 'open-vaults']

let browser: TestBrowser
let app: AppOrigin

beforeAll(async () => {
  ;[browser, app] = await Promise.all([TestBrowser.launch(), AppOrigin.start(APP)])
  await app.backend.post('team', 'general', 'First')
})
afterEach(async () => {
  app.release()
  await browser.closePages()
})
afterAll(() => Promise.all([browser.close(), app.close()]))

/** Runs in the page. No timeout, retry or delayed download may do what a round trip has not. */
function dropLongTimers(): void {
  const { setTimeout } = globalThis
  const setShortTimeout = (run: () => void, ms = 0) => (ms < 500 ? setTimeout(run, ms) : 0)
  Object.assign(globalThis, { setTimeout: setShortTimeout })
}

/** Each request is given by the start of its name. */
async function roundTrip(...requests: string[]): Promise<void> {
  const isMissing = (start: string) => !app.held.some((name) => name.startsWith(start))
  await expect.poll(() => requests.filter(isMissing), PATIENCE).toEqual([])
  app.step()
}

/** Returns the requests for scripts that the HTML does not name, which are held back. */
async function holdLazyScripts(page: Page, { url } = app): Promise<Route[]> {
  const html = await (await fetch(url)).text()
  const isLazy = ({ pathname }: URL) => pathname.startsWith('/assets/') && !html.includes(pathname)
  const held: Route[] = []
  await page.route(isLazy, (route) => void held.push(route))

  return held
}

async function expectRequested(scripts: readonly Route[], names: readonly string[]): Promise<void> {
  const isMissing = (name: string) => !scripts.some((route) => route.request().url().includes(name))
  await expect.poll(() => names.filter(isMissing), PATIENCE).toEqual([])
}

const expectOnlineWith = (page: Page, newest: string) =>
  expect
    .poll(
      () => page.evaluate('[globalThis.feed?.state, globalThis.feed?.posts.at(-1)?.content]'),
      PATIENCE,
    )
    .toEqual(['online', newest])

it("shows a new user a feed's posts after five round trips", async () => {
  await app.backend.post('team', 'general', 'Welcome')
  const page = await browser.emptyPage()
  await page.addInitScript(dropLongTimers)
  const scripts = await holdLazyScripts(page)
  app.step()

  // The first round trip brings the scripts that the HTML names, and the second all others.
  await page.goto(`${app.url}#ada`, { waitUntil: 'commit' })
  await expectRequested(scripts, LAZY_SCRIPTS)
  await Promise.all([roundTrip('POST /api/ada'), ...scripts.map((route) => route.continue())])

  await roundTrip('PUT /v1/users/me')
  await roundTrip('SOCKET /v1/rooms/team', 'POST /v1/rooms/team/document')
  await roundTrip('SOCKET /v1/documents/')

  await expectOnlineWith(page, 'Welcome')
})

it('has a returning user online after three round trips', async () => {
  await app.backend.post('team', 'general', 'Before')
  const firstVisit = await browser.emptyPage()
  await firstVisit.goto(`${app.url}#bob`)
  await expectOnlineWith(firstVisit, 'Before')
  await firstVisit.evaluate("feed.post('Bye')")

  const page = await firstVisit.context().newPage()
  await page.addInitScript(dropLongTimers)
  await firstVisit.close()
  await app.backend.post('team', 'general', 'Since')
  app.step()

  await page.goto(`${app.url}#bob`, { waitUntil: 'commit' })
  await roundTrip('POST /api/bob')
  await roundTrip('SOCKET /v1/rooms/team')
  await roundTrip('SOCKET /v1/documents/')

  await expectOnlineWith(page, 'Since')
})

it('gets its pass with the enrolment from an edge on another origin too', async () => {
  await app.backend.post('team', 'general', 'From afar')
  const page = await browser.emptyPage()
  const urls: string[] = []
  page.on('request', (request) => urls.push(request.url()))

  await page.goto(`${app.url}?${app.url.replace('127.0.0.1', 'localhost')}#cyd`)
  await expectOnlineWith(page, 'From afar')

  expect(urls.filter((url) => url.includes('/v1/passes'))).toEqual([])
})

it("requests a new document's code before the login has been answered", async () => {
  const editor = await AppOrigin.start(`import { createClient } from 'waypost'
    import { openDocument } from 'waypost/documents'
    openDocument(createClient({ edge: location.origin, auth: '/api/ada' }).room('team'))`)
  onTestFinished(() => editor.close())

  const page = await browser.emptyPage()
  await page.addInitScript(dropLongTimers)
  const scripts = await holdLazyScripts(page, editor)
  editor.step()
  await page.goto(editor.url, { waitUntil: 'commit' })

  await expectRequested(scripts, ['open-replica'])
})
