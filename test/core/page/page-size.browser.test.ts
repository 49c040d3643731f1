// Tests which scripts a page loads and when, if the application bundles the package with Vite.
// docs/decisions/0022-client-startup.md explains what the sizes consist of.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { createIdentitySecret } from '../../../client/create-token.ts'
import { bundlePageClient } from '../../../scripts/client-bundle.ts'
import { TestBrowser } from '../../support/browser.ts'
import { ChatPage } from '../../support/chat-page.ts'
import { LocalEdge } from '../../support/local-edge.ts'
import { TOKEN_SECRET } from '../../support/tokens.ts'

/**
 * The goals are 12 kB at first, and 80 kB in all. These limits catch regressions, so each is 3% above
 * what we last measured.
 */
const ENTRY_BYTES_MAX = 12_350 // 600 bytes of this are the chat and its polyfill from Vite.
const FIRST_BYTES_MAX = 91_450
const FALLBACK_BYTES_MAX = 19_400
const TOTAL_BYTES_MAX = 114_400

const LAZY_SCRIPTS = /\/assets\/(?!(index|connect|clock|codecs|core|start-client)-)/

const REACT_APP = `import { createElement, StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { useRoom, useWaypost } from 'waypost/react'

const edge = location.hash.slice(1)
const { auth } = JSON.parse(decodeURIComponent(location.search.slice(1)))
const withoutLogin = auth ? undefined : connect(edge)

function App() {
  const [, { connecting }] = useWaypost(auth && edge, { auth })
  const [, { state, error }] = useRoom(withoutLogin ?? connecting, 'lobby')
  return state + ' ' + error?.code
}
createRoot(document.body).render(createElement(StrictMode, null, createElement(App)))
`

let browser: TestBrowser
let edge: LocalEdge
let chat: ChatPage

beforeAll(async () => {
  ;[browser, edge, chat] = await Promise.all([
    TestBrowser.launch(),
    LocalEdge.start(),
    ChatPage.build(),
  ])
}, 90_000)
afterEach(() => browser?.closePages())
afterAll(async () => {
  await Promise.all([browser?.close(), edge?.stop(), chat?.close()])
})

const filesOf = (page: Page) => chat.scriptsOf(page).files

function hidePostQuantum(): void {
  Reflect.deleteProperty(SubtleCrypto, 'supports')

  const { importKey } = SubtleCrypto.prototype
  SubtleCrypto.prototype.importKey = function (this: SubtleCrypto, ...args: [string]) {
    if (args[0].startsWith('raw-')) {
      return Promise.reject(new TypeError('unknown format'))
    }

    return Reflect.apply(importKey, this, args)
  }
}

/** Withholds the core, and waits for the room's socket and the request for the code of WebRTC. */
async function expectEarlyJoin(app: ChatPage, page: Page, options: object): Promise<void> {
  const secret = await createIdentitySecret(TOKEN_SECRET, { network: 'default', userId: 'ada' })
  await page.route(/\/login$/, (route) =>
    route.fulfill({ json: { userId: 'ada', network: 'default', token: 't', secret } }),
  )
  await page.route(/\/assets\/core-/, () => {})

  const [socket] = await Promise.all([
    page.waitForEvent('websocket'),
    page.waitForRequest(/\/assets\/direct-/),
    app.open(page, edge.url, options),
  ])

  expect(socket.url()).toContain('/v1/rooms/lobby')
}

it('the first script is small, and starts its downloads at once', async () => {
  const page = await browser.emptyPage()
  const requested: string[] = []
  await page.addInitScript(hidePostQuantum)
  await page.route(/\/assets\/(?!index-|connect-)|\/login$/, (route) => {
    requested.push(route.request().url())
  })

  await chat.open(page, edge.url, { auth: '/login' })

  for (const url of [
    /\/core-/,
    /\/suite-selector-/,
    /\/identity-manager-/,
    /\/login\d?-/,
    /\/login$/,
  ]) {
    await expect.poll(() => requested).toContainEqual(expect.stringMatching(url))
  }

  expect(chat.scriptsOf(page).gzippedBytes).toBeLessThanOrEqual(ENTRY_BYTES_MAX)
})

it.each([
  { client: 'an ephemeral identity', options: {}, isNative: true },
  { client: 'the JavaScript cryptography', options: {}, isNative: false },
  { client: 'a stored identity', options: { identity: 'ada' }, isNative: true },
  { client: 'a login', options: { auth: '/login' }, isNative: false },
])('with $client, the join leaves while the core is withheld', async ({ options, isNative }) => {
  const page = await browser.emptyPage()
  if (!isNative) {
    await page.addInitScript(hidePostQuantum)
  }

  await expectEarlyJoin(chat, page, options)
})

it('`useRoom` joins while the core is withheld, also with the login of `useWaypost`', async () => {
  const app = await ChatPage.build(REACT_APP)
  onTestFinished(() => app.close())

  for (const options of [{}, { auth: '/login' }]) {
    await expectEarlyJoin(app, await browser.emptyPage(), options)
  }

  // Trying to join again cannot repair a failed `connect()`.
  const page = await browser.emptyPage()
  await page.route(/\/assets\/core-/, (route) => route.abort())
  await app.open(page, edge.url)
  await expect.poll(() => page.textContent('body')).toBe('closed edge-unreachable')
})

it('the first message needs only the first script and the core', async () => {
  // The other scripts never arrive.
  const pages = await chat.openPair(browser, edge.url, (page) => page.route(LAZY_SCRIPTS, () => {}))
  for (const { files, gzippedBytes } of pages.map((page) => chat.scriptsOf(page))) {
    expect(files).toContain('core')
    expect(gzippedBytes).toBeLessThanOrEqual(FIRST_BYTES_MAX)
  }
})

it('without post-quantum WebCrypto, it also needs the fallback, and `connect()` can be repeated if that download fails', async () => {
  const [page] = await chat.openPair(browser, edge.url, async (page) => {
    await page.addInitScript(hidePostQuantum)
    // The first message waits for none of the scripts that load during the join.
    await page.route(/\/assets\/(direct|requests2?|reports|read-stream)-/, () => {})
    await page.route(/\/assets\/suite-selector-/, (route) => route.abort(), { times: 3 })
  })

  const { files, gzippedBytes } = chat.scriptsOf(page)
  expect(files).toContain('suite-selector')
  expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(FIRST_BYTES_MAX + FALLBACK_BYTES_MAX)
})

it('a page that only chats never loads the code for streams or for other features', async () => {
  const [page] = await chat.openPair(browser, edge.url, async (page) => {
    await page.clock.install()
    // A jump of the clock can make a round trip look slow, which the page would want to report.
    await page.route(/\/assets\/telemetry-/, () => {})
  })

  await expect
    .poll(() => page.clock.runFor(1_000).then(() => filesOf(page)))
    .toEqual(expect.arrayContaining(['direct-connections', 'reports', 'requests']))

  // Any further timer gets its chance to load something.
  for (let second = 0; second < 12; second++) {
    await page.clock.runFor(1_000)
    await page.evaluate(`room.channel('chat').send('Still here')`)
  }

  const { files, gzippedBytes } = chat.scriptsOf(page)
  expect(files).not.toContain('streaming')
  expect(files).not.toContain('user-checks')
  expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(TOTAL_BYTES_MAX)
})

it('a page rejoins after an outage of the edge, although its site has gone down too', async () => {
  const pages = await chat.openPair(browser, edge.url)
  for (const page of pages) {
    await expect.poll(() => filesOf(page)).toEqual(expect.arrayContaining(['reports', 'requests']))
    await page.route(LAZY_SCRIPTS, (route) => route.abort())
    await page.evaluate(
      `globalThis.states = []; void room.on('state', () => states.push(room.state))`,
    )
  }

  await edge.restart({})

  for (const page of pages) {
    await expect.poll(() => page.evaluate('states.at(-1)')).toBe('connected')
  }

  await pages[0].evaluate(`room.channel('chat').send('Back again')`)
})

const SEND_FILE = `room.channel('files').sendFile(new Blob(['hello']), { to: room.peers[0] }).then(() => true)`
const ACCEPT_FILES = `void room.channel('files').on('file', (file) => file.accept())`

it('pages that listen for files can exchange them after the site has gone down', async () => {
  const pages = await chat.openPair(browser, edge.url)
  for (const page of pages) {
    await page.evaluate(ACCEPT_FILES)
    await expect
      .poll(() => filesOf(page))
      .toEqual(expect.arrayContaining(['direct-connections', 'requests', 'streaming']))
    await page.route(LAZY_SCRIPTS, (route) => route.abort())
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

it('a page loads the JavaScript implementation of cryptography only on demand', async () => {
  const files = await bundlePageClient()
  const early = files.filter(({ name }) =>
    ['waypost', 'direct', 'requests', 'identity-manager', 'mail'].includes(name),
  )
  expect(early).toHaveLength(5)
  const joining = files.filter(({ name }) =>
    /^(cryptography|identity-manager|login|tokens)$/.test(name),
  )
  expect(joining.flatMap(({ imports }) => imports).join()).not.toContain('-core-')
  expect(early.flatMap(({ imports }) => imports).join()).not.toContain('cryptography')
})
