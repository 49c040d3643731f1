// Uses the DHT page in a real browser, and compares its account with the edge's.

import { base32 } from 'multiformats/bases/base32'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { fromHex } from '../../protocol/core/base/formats/encoding.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import type { LocalEdge } from '../support/servers/local-edge.ts'
import { seriousFindings } from './axe.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'
import { PlaygroundPage } from './playground-page.ts'

let edge: LocalEdge
let browser: TestBrowser
let page: Page
let errors: string[]
/** The peers' requests to which the edge has responded. */
const requests: string[] = []

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    startEdgeWithDashboard({ ICE_SERVERS: '[]' }),
    TestBrowser.launch(),
  ])

  page = await browser.emptyPage()
  errors = new PlaygroundPage(page).errors
  await page.emulateMedia({ reducedMotion: 'reduce' })
  page.on('response', (response) => {
    if (response.frame() !== page.mainFrame()) {
      requests.push(`${response.request().method()} ${response.url()}`)
    }
  })

  await page.goto(`${edge.url}/#dht`)
})
// Before it publishes a name, a client asks for its last version, and the browser logs the 404.
afterEach(() => expect(errors.splice(0).filter((error) => !error.includes('404'))).toEqual([]))
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const shows = (selector: string, text: string | RegExp) =>
  page.locator(selector, { hasText: text }).waitFor({ timeout: 100_000 })
const splitNames = (list: string) => list.split(/,? and |, /)

it('shows the key under which the edge has stored the record, and its shard', async () => {
  await shows('.outcome', /found “The hike starts at nine.” in .* The edge answered/)
  const key = fromHex(await page.locator('#dht-key').innerText())

  const multihash = base32.encode(Uint8Array.of(0x12, key.length, ...key))
  expect(requests.join()).toContain(`PUT ${edge.url}/v1/dht/records/${multihash}`)
  expect(await page.locator('.shards [aria-current]').innerText()).toBe(
    (key[0]! >> 4).toString(2).padStart(4, '0'),
  )
})

it('finds the record without the edge, and names peers that have a copy as those who answered', async () => {
  await page.getByRole('switch', { name: 'Cut off the edge' }).click()
  await shows('.outcome', /Without the edge, .* answered/)
  await shows('#dht-summary', '0 of 16 reach the edge')
  requests.length = 0

  await page.getByRole('button', { name: 'Look it up' }).click()
  await expect.poll(() => page.locator('.earlier li').count()).toBe(2)

  const outcome = await page.locator('.outcome').innerText()
  const answeredBy = splitNames(/Without the edge, (.*) answered/.exec(outcome)?.[1] ?? '')
  const holders = splitNames(await page.locator('#dht-copies').innerText())
  expect(holders).toEqual(expect.arrayContaining(answeredBy))
  expect(outcome).toMatch(/^Pia found/)
  expect(requests).toEqual([])
})

it('fits a phone, and is accessible in both colour schemes', async () => {
  expect(await seriousFindings(page)).toEqual([])

  await page.setViewportSize({ width: 360, height: 740 })
  await page.emulateMedia({ colorScheme: 'dark' })
  expect(await seriousFindings(page)).toEqual([])
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
})
