// Tests large files over several real connections between browsers.

import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { firefoxPage } from '../../support/pages/firefox.ts'
import { pageScript, type ScriptedPage } from '../../support/pages/page-script.ts'
import { needs } from '../../support/requirements.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

/** In blocks of 64 KiB. The first is just large enough for extra connections. */
const LARGE = 17
const LONG = 128
const PATIENTLY = { timeout: 30_000 }

let edge: LocalEdge
let browser: TestBrowser
let script: string

beforeAll(async () => {
  ;[edge, browser, script] = await Promise.all([
    LocalEdge.start({ vars: { ICE_SERVERS: '[]' } }),
    TestBrowser.launch({ asPublished: true }),
    pageScript('app', `export * from './test/core/streams/file-page.ts'`),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const stateOf = (page: ScriptedPage) => expect.poll(() => page.evaluate('app.state()'), PATIENTLY)

async function meet<Page extends ScriptedPage>(pages: Page[]) {
  const room = newRoom()
  for (const page of pages) {
    await page.evaluate(`${script}; app.join('${edge.url}', '${room}')`)
  }

  for (const page of pages) {
    await stateOf(page).toMatchObject({ via: 'direct', open: 1 })
  }

  return pages as [Page, Page]
}

async function expectIntact(from: ScriptedPage, to: ScriptedPage, ...args: number[]) {
  const sent = await from.evaluate(`app.sendFile(${args})`)
  expect(await to.evaluate('app.received()')).toBe(sent)
}

it.each([
  ['an extra', 2],
  ['the main', 0],
])('a file arrives intact although %s connection is closed halfway', async (_, victim) => {
  const [ada, bob] = await meet([await browser.page(), await browser.page()])
  await expectIntact(ada, bob, LONG, victim)

  for (const page of [ada, bob]) {
    await stateOf(page).toMatchObject({ via: 'direct', open: 1, failures: null })
  }
})

const WITH_FIREFOX = { ...needs('Firefox'), timeout: 120_000 }

it('files go both ways between Chromium and Firefox', WITH_FIREFOX, async () => {
  const firefox = await firefoxPage(browser.url)
  onTestFinished(firefox.close)
  const [ada, bob] = await meet<ScriptedPage>([await browser.page(), firefox])

  for (const [from, to] of [
    [ada, bob],
    [bob, ada],
  ] as const) {
    await expectIntact(from, to, LONG)
    await stateOf(from).toMatchObject({ extraConnectionsMax: 3, open: 1, failures: null })
  }
})

it('a tab that has sent 100 large files holds no more connections than before', async () => {
  const [ada, bob] = await meet([await browser.page(), await browser.page()])
  for (let count = 0; count < 100; count++) {
    await expectIntact(ada, bob, LARGE)
  }

  for (const page of [ada, bob]) {
    await stateOf(page).toMatchObject({ open: 1, failures: null })

    // Chromium counts a closed connection against its limit until that has been collected.
    const uncollected = () => page.requestGC().then(() => page.evaluate('app.state().uncollected'))
    await expect.poll(uncollected, PATIENTLY).toBe(1)
  }

  await stateOf(ada).toMatchObject({ extraConnectionsMax: 3 })
}, 240_000)
