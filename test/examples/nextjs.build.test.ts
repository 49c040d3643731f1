// Uses the production build of examples/nextjs in a browser. The pages and the app's server reach
// the edge through a proxy, which can cut it off while the app stays up. The tests are one story,
// and each continues where the previous one ended.

import type { Page, WebSocket } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { freePort } from '../support/servers/local-edge.ts'
import { expectAccessible } from './accessibility.ts'
import type { RunningApp } from './example-app.ts'
import { createPage, draw, NextjsApp, notesOf, serveFonts, signIn, signUp } from './nextjs-app.ts'

const BUILD_TIMEOUT_MS = 400_000
/** The editors' own controls are not ours to check. */
const EDITORS = ['.excalidraw', '.bn-container']

declare global {
  /** Every direct link that the page has created since it was loaded. */
  var links: RTCPeerConnection[]
}

let app: NextjsApp
let server: RunningApp
let network: FlakyProxy
let browser: TestBrowser
let ada: Page
let bob: Page

const pageErrors: Error[] = []
/** What Ada's browser has done, also after others have signed in there. */
const traffic = {
  sockets: [] as WebSocket[],
  sent: [] as string[],
  tokens: [] as string[],
  loads: 0,
}

beforeAll(async () => {
  const edgePort = await freePort()
  network = await FlakyProxy.before(edgePort)
  app = new NextjsApp()
  server = await app.start({ isProduction: true, edgePort, edgeUrl: `${network.url}/edge` })
  browser = await TestBrowser.launch()

  ada = await openApp()
  bob = await openApp()
  recordTraffic(ada)
}, BUILD_TIMEOUT_MS)

afterEach(() => expect(pageErrors.splice(0)).toEqual([]))

afterAll(async () => {
  await browser?.close()
  await Promise.all([server?.stop(), network?.close()])
  app?.remove()
})

async function openApp(): Promise<Page> {
  const page = await browser.emptyPage()
  page.on('pageerror', (error) => pageErrors.push(error))
  await serveFonts(page)
  await page.addInitScript(() => {
    globalThis.links = []
    globalThis.RTCPeerConnection = class extends RTCPeerConnection {
      constructor(configuration?: RTCConfiguration) {
        super(configuration)
        links.push(this)
      }
    }
  })

  await page.goto(server.url)
  return page
}

function recordTraffic(page: Page): void {
  page.on('load', () => traffic.loads++)
  page.on('request', (request) => {
    traffic.sent.push(JSON.stringify([request.url(), request.headers(), request.postData()]))
  })
  page.on('websocket', (socket) => {
    traffic.sockets.push(socket)
    traffic.sent.push(socket.url())
    socket.on('framesent', ({ payload }) => traffic.sent.push(payload.toString()))
  })
  page.on('requestfinished', async (request) => {
    const response = await request.response()
    if (request.url().endsWith('/api/waypost') && response?.status() === 200) {
      // The client sends a token in this encoding.
      const { token } = await response.json()
      traffic.tokens.push(Buffer.from(token).toString('base64url'))
    }
  })
}

const shows = (page: Page, text: string) => page.getByText(text, { exact: true }).first().waitFor()
const hasNote = (page: Page, text: string) => notesOf(page).getByText(text).waitFor()
const linkStates = (page: Page) => page.evaluate(() => links.map((link) => link.connectionState))
const goTo = (page: Page, name: string) => page.getByRole('link', { name }).first().click()

async function write(page: Page, text: string): Promise<void> {
  await notesOf(page).locator('p').last().click()
  await page.keyboard.press('End')
  await page.keyboard.type(`${text}\n`)
}

/**
 * Counts the dark pixels on one of Excalidraw's canvases, from this height down. `static` has the
 * shapes, and `interactive` the other people's pointers.
 */
function ink(page: Page, layer: 'static' | 'interactive', top = 0): Promise<number> {
  return page.locator(`canvas.${layer}`).evaluate((canvas: HTMLCanvasElement, top) => {
    const { data } = canvas.getContext('2d')!.getImageData(0, top, canvas.width, canvas.height)
    return data.filter((red, index) => index % 4 === 0 && red < 128 && data[index + 3]! > 0).length
  }, top)
}

async function expectShapeToArrive(from: Page, to: Page, x: number): Promise<void> {
  const before = await ink(to, 'static')
  await draw(from, 'rectangle', [x, 150], [x + 60, 220])
  await expect.poll(() => ink(to, 'static')).toBeGreaterThan(before + 200)
}

async function expectNoTraceOf(page: Page, text: string): Promise<void> {
  expect(await page.content()).not.toContain(text)
}

/** Returns the names and the contents of the page's databases, and its local storage. */
async function readStorage(page: Page): Promise<string> {
  return JSON.stringify((await page.context().storageState({ indexedDB: true })).origins)
}

async function search(page: Page, query: string): Promise<string[]> {
  const html = await page.evaluate(async (query) => (await fetch(`/?q=${query}`)).text(), query)
  return [...html.matchAll(/<h2>(.+?)<\/h2>/g)].map(([, title = '']) => title)
}

it('signs two users up, who then write and draw together', async () => {
  await expectAccessible(ada, 'nextjs-sign-in')

  for (const [page, name] of [
    [ada, 'Ada'],
    [bob, 'Bob'],
  ] as const) {
    await signUp(page, name)
    await createPage(page, 'Launch plan')
  }

  await ada.getByRole('img', { name: 'Bob' }).waitFor()
  await write(ada, 'Record the demo')
  await hasNote(bob, 'Record the demo')
  await expectShapeToArrive(bob, ada, 250)
  await shows(ada, 'Saved')

  await expectAccessible(ada, 'nextjs-page', EDITORS)
})

it('finds an edit in the search index, which the webhook has updated', async () => {
  await expect.poll(() => search(bob, 'demo')).toEqual(['Launch plan'])
  expect(await search(bob, 'zeppelin')).toEqual([])
})

it('keeps text, shapes and cursors flowing while the edge is cut off', async () => {
  for (const page of [ada, bob]) {
    await expect.poll(() => linkStates(page)).toContain('connected')
  }

  network.refuse()
  await Promise.all([shows(ada, 'Offline'), shows(bob, 'Offline')])

  await write(ada, 'Book a zeppelin')
  await hasNote(bob, 'Book a zeppelin')
  await write(bob, 'Order a cake')
  await hasNote(ada, 'Order a cake')

  // Bob's caret moves from the last line to the first.
  await notesOf(bob).getByText('Record the demo').click()
  await notesOf(ada).locator('p').first().getByText('Bob').waitFor()

  await expectShapeToArrive(ada, bob, 350)
  await expectShapeToArrive(bob, ada, 450)

  const lowerPart = 380
  expect(await ink(ada, 'interactive', lowerPart)).toBe(0)
  await bob.locator('canvas.interactive').hover({ position: { x: 300, y: lowerPart + 20 } })
  await expect.poll(() => ink(ada, 'interactive', lowerPart)).toBeGreaterThan(0)

  await shows(ada, '2 here')
  await shows(ada, 'Saved on this device')
})

it('shows the content after a reload without the edge', async () => {
  const drawn = await ink(ada, 'static')
  await ada.reload()

  await hasNote(ada, 'Book a zeppelin')
  await hasNote(ada, 'Order a cake')
  await expect.poll(() => ink(ada, 'static')).toBeGreaterThan(drawn * 0.8)
  await shows(ada, 'Offline')
})

it('saves and reports the edits of the outage when the edge returns', async () => {
  network.recover()

  for (const page of [ada, bob]) {
    await shows(page, 'Online')
    await shows(page, 'Saved')
    await shows(page, '2 here')
  }

  await expect.poll(() => search(bob, 'zeppelin')).toEqual(['Launch plan'])
  expect(app.output, 'the log has no stack traces').not.toMatch(/^\s+at /m)
})

it('leaves nothing of a user when another signs in without a reload', async () => {
  await goTo(ada, 'Private')
  await shows(ada, 'Your private page')
  await write(ada, 'My diary')
  await draw(ada, 'ellipse', [250, 150], [350, 250])
  await expect.poll(() => search(ada, 'diary')).toEqual(['Your private page'])
  await goTo(ada, 'Pages')
  await notesOf(ada).waitFor({ state: 'detached' })
  await shows(ada, 'My diary')
  await expectAccessible(ada, 'nextjs-pages')
  await goTo(ada, 'Launch plan')
  await write(ada, 'Goodbye')
  await hasNote(bob, 'Goodbye')

  const otherTab = await ada.context().newPage()
  await serveFonts(otherTab)
  await otherTab.goto(`${server.url}/private`)
  await hasNote(otherTab, 'My diary')

  const session = await ada.request.get(`${server.url}/api/auth/get-session`)
  const adaId = (await session.json()).user.id
  expect(await readStorage(ada)).toContain(adaId)

  const { loads } = traffic
  await ada.getByRole('button', { name: 'Sign out' }).click()
  for (const page of [ada, otherTab]) {
    await page.getByRole('heading', { name: 'Sign in' }).waitFor()
  }
  await otherTab.close()

  await shows(bob, '1 here')
  await expect.poll(() => traffic.sockets.filter((socket) => !socket.isClosed())).toEqual([])
  await expect.poll(async () => new Set(await linkStates(ada))).toEqual(new Set(['closed']))

  expect(await readStorage(ada)).not.toContain(adaId)

  const oldTokens = traffic.tokens.splice(0)
  const usesOldToken = (text: string) => oldTokens.some((token) => text.includes(token))
  expect(traffic.sent.splice(0).some(usesOldToken), 'we would notice a token').toBe(true)

  const cy = ada
  await signUp(cy, 'Cy')
  await write(cy, 'Hello')
  await bob.getByRole('img', { name: 'Cy' }).waitFor()
  await notesOf(bob).getByText('Cy').waitFor()
  await expectNoTraceOf(bob, '>Ada<')

  await goTo(cy, 'Pages')
  await shows(cy, 'Pages')
  await cy.getByRole('link', { name: 'Launch plan' }).waitFor()
  await expectNoTraceOf(cy, 'My diary')

  await goTo(cy, 'Private')
  await notesOf(cy).click()
  await cy.keyboard.press('ControlOrMeta+z')
  await expectNoTraceOf(cy, 'My diary')
  expect(await ink(cy, 'static')).toBe(0)

  expect(traffic.sent.filter(usesOldToken)).toEqual([])
  expect(traffic.loads).toBe(loads)
})

it('does not continue as the previous user if the change happens during an outage', async () => {
  const page = ada
  await write(page, 'My password is swordfish')
  await shows(page, 'Saved')
  network.refuse()

  // The device cannot be cleared now, so it still has Cy's keys and documents.
  const { loads } = traffic
  page.once('dialog', (dialog) => dialog.accept())
  await page.getByRole('button', { name: 'Sign out' }).click()
  await signIn(page, 'Ada')
  await shows(page, 'Offline')
  await expectNoTraceOf(page, 'swordfish')

  const oldTokens = traffic.tokens.splice(0)
  traffic.sent.length = 0
  network.recover()
  await hasNote(page, 'My diary')
  await expectNoTraceOf(page, 'swordfish')

  expect(traffic.sent.filter((text) => oldTokens.some((token) => text.includes(token)))).toEqual([])
  expect(traffic.loads).toBe(loads)
})

it('fits a phone', async () => {
  await bob.setViewportSize({ width: 375, height: 680 })
  await expectAccessible(bob, 'nextjs-phone', EDITORS)
})
