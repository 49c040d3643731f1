// Runs the training example in two tabs. It has a file of its own, so that CI can run it.

import type { Page } from 'playwright-core'
import type { ViteDevServer } from 'vite'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { hide, openHideablePage } from '../support/pages/hidden-tab.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { expectAccessible } from './accessibility.ts'
import { drawDigit } from './handwriting.ts'
import { button, hashOf, LOAD_MS_MAX, serveExamples, shows } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
let server: ViteDevServer

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  server = await serveExamples(edge.url, 'training')
}, 90_000)
afterAll(async () => {
  await browser?.close()
  await server?.close()
  await edge?.stop()
})

async function visit(page: Page, hash = ''): Promise<Page> {
  await page.goto(`${server.resolvedUrls?.local[0]}training/${hash}`, { timeout: LOAD_MS_MAX })
  return page
}

async function percent(page: Page, model: 'together' | 'alone'): Promise<number> {
  return Number.parseFloat(await page.locator(`#${model}`).innerText())
}

const learns = (page: Page) =>
  expect.poll(() => percent(page, 'together'), { timeout: 120_000 }).toBeGreaterThan(88)

async function goesOnWithFourPeers(page: Page): Promise<void> {
  const round = async () => Number((await page.locator('#round').innerText()).split(' ')[1])
  const firstRound = await round()

  await expect.poll(round, { timeout: 60_000 }).toBeGreaterThan(firstRound + 10)
  await shows(page, '#round', '4 peers')
}

it('learns unseen digits for a lone visitor, and goes on when the first tab is hidden or closed', async () => {
  const first = await visit(await openHideablePage())
  await learns(first)
  expect(await percent(first, 'alone')).toBeLessThan(35)

  // The guess follows the training, so one unlucky round cannot fail this.
  await drawDigit(first, 3, 0.5)
  await shows(first, '#guess-together', '3')

  await button(first, 'Pause').click()
  await button(first, '4').press('Enter')
  await shows(first, '#announcement', /together: \d.*alone: [012]/)
  await expectAccessible(first, 'training')

  // A new visitor replaces a helper, and resumes the training. The other three peers are hidden.
  await hide(first)
  const second = await visit(await browser.emptyPage(), hashOf(first))
  const countHelpers = () => second.locator('#peers li', { hasText: 'Helper' }).count()
  await shows(second, '#together', /\d%/)
  expect(await percent(second, 'together'), 'its first score').toBeGreaterThan(50)
  await learns(second)
  await shows(second, '#challenge', '3, 4')
  await expect.poll(countHelpers).toBe(2)
  await goesOnWithFourPeers(second)

  await first.close()
  await expect.poll(countHelpers).toBe(3)
  await goesOnWithFourPeers(second)
  await learns(second)
  expect(await second.locator('#error').textContent()).toBe('')
}, 300_000)
