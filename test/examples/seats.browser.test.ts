// Runs the seats example, which the README links. It has a file of its own, so that CI can run it.

import type { Page } from 'playwright-core'
import type { ViteDevServer } from 'vite'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { expectAccessible } from './accessibility.ts'
import { button, LOAD_MS_MAX, serveExamples, shows } from './pages.ts'

const SEAT_COUNT = 16

let edge: LocalEdge
let browser: TestBrowser
let server: ViteDevServer

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { AGREEMENT_ROOMS: 'seats-*' } }),
    TestBrowser.launch(),
  ])
  server = await serveExamples(edge.url, 'seats')
}, 90_000)
afterAll(async () => {
  await browser?.close()
  await server?.close()
  await edge?.stop()
})

async function visit(page: Page): Promise<Page> {
  await page.goto(`${server.resolvedUrls?.local[0]}seats/`, { timeout: LOAD_MS_MAX })
  return page
}

const toggle = (page: Page, name: string) => page.getByRole('switch', { name }).press('Space')
const vertices = (page: Page, outcome: string) =>
  page.locator(`#vertices .${outcome}`).allTextContents()

/** Returns each validator's own copy of the seats, starting with the visitor's. */
const copiesOf = (page: Page) =>
  page.locator('.copy').evaluateAll((copies) => copies.map(({ ariaLabel }) => ariaLabel))

/** The rivals compete without any help from the visitor. */
const hasLoser = (page: Page) => shows(page, '#results', /lost \d[A-D]: \w+ came first/)

it('gives each seat one owner on every peer, with three validators but not with two', async () => {
  const page = await visit(await browser.emptyPage())
  await hasLoser(page)

  await toggle(page, 'Ada')
  await toggle(page, 'Ben')
  await shows(page, '#quorum', /Waiting, because .* three of the four votes. Ada and Ben are off/)

  // Zoe wants the first seat of a new race. The visitor sees that, so her vertex becomes a parent.
  await button(page, 'New race').click()
  await button(page, '1A pending').press('Enter')
  await expect.poll(() => vertices(page, 'pending')).toEqual(['1A', '1A'])
  expect(await page.locator('#edges path').count()).toBe(1)
  await expectAccessible(page, 'seats-waiting')
  expect(await page.locator('#results li').count()).toBe(0)

  // A parent always comes first. Ben has seen neither vertex, and may get ahead of both.
  await toggle(page, 'Ben')
  await shows(page, '#yours', /You lost 1A: (Zoe|Ben) came first/)
  await shows(page, '#quorum', 'Ada is off')

  // The visitor asks for all remaining seats, which ends the race sooner.
  await page.locator('.seat').evaluateAll((seats: HTMLElement[]) => {
    for (const seat of seats) {
      seat.click()
    }
  })
  await shows(page, '#quorum', 'The race is over')
  const won = await vertices(page, 'won')
  expect([won.length, new Set(won).size]).toEqual([SEAT_COUNT, SEAT_COUNT])

  // The visitor's bookings were made in one go, so they are one vertex.
  expect(await page.locator('#vertices .shared').count()).toBe(1)
  expect(await page.locator('#vertices .shared .vertex').count()).toBeGreaterThan(5)

  const [own] = await copiesOf(page)
  expect(own).toMatch(/^Seats: 1A (Zoe|Ben), .* You/)
  await expect.poll(() => copiesOf(page)).toEqual([own, 'Seats: all free', own, own])

  await toggle(page, 'Ada')
  await expect.poll(() => copiesOf(page)).toEqual([own, own, own, own])
  await expect.poll(() => vertices(page, 'pending')).toEqual([])

  await page.setViewportSize({ width: 390, height: 800 })
  await expectAccessible(page, 'seats-phone')
  expect(await page.locator('#error').textContent()).toBe('')
}, 180_000)

it('starts a race in a second tab, and after a reload', async () => {
  await browser.closePages()
  const first = await visit(await browser.emptyPage())
  await hasLoser(first)
  await hasLoser(await visit(await first.context().newPage()))

  await first.reload()
  await hasLoser(first)
}, 180_000)
