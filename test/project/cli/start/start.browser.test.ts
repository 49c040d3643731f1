// Follows the links from the first page of `npm start` to the HTTP API, the examples and the docs.

import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { expectAccessible } from '../../../examples/accessibility.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { startCopy } from './start-copy.ts'

/** A first visit waits for an installation and a build. */
const SLOW = { timeout: 240_000 }
const PHONE = { width: 390, height: 844 }

let browser: TestBrowser

beforeAll(async () => {
  browser = await TestBrowser.launch()
})
afterEach(() => browser.closePages())
afterAll(() => browser?.close())

async function openDashboard(...packageFolders: string[]) {
  const copy = await startCopy({ devVars: 'ICE_SERVERS=[]\n', packageFolders })
  await copy.running()

  const page = await browser.emptyPage()
  await page.goto(copy.url)
  return { ...copy, page }
}

function follow(page: Page, name: string): Promise<void> {
  return page.getByRole('link', { name, exact: true }).first().click()
}

it('describes the routes of the HTTP API', async () => {
  const { page } = await openDashboard()
  await follow(page, 'HTTP API')

  const route = page.locator('details', { hasText: 'GET /v1/bootstrap' }).first()
  await route.locator('summary').click()
  expect(await route.innerText()).toMatch(/200.*application\/json.*: string.*429.*rate-limited/s)

  await expectAccessible(page, 'api')
  await page.setViewportSize(PHONE)
  await expectAccessible(page, 'api-phone')
})

it('opens the page of the HTTP API with a request to try', async () => {
  const { page } = await openDashboard()
  await follow(page, 'HTTP API')

  await page.getByRole('button', { name: 'Try it' }).click()

  await page.getByText('HTTP 200').waitFor()
  expect(await page.locator('summary').first().innerText()).toContain('GET /health')
})

it('runs an example on its own edge, and one with a server until it is stopped', SLOW, async () => {
  const { page, url, child } = await openDashboard('examples')
  await follow(page, 'Examples')
  await page.waitForURL(`${url}/examples/`)
  await expectAccessible(page, 'gallery')
  await page.setViewportSize(PHONE)
  await expectAccessible(page, 'gallery-phone')

  await follow(page, 'editor')
  await page.locator('.tiptap[contenteditable=true]').fill('Hello', SLOW)
  await page.getByText('Saved', { exact: true }).waitFor()

  await page.goto(`${url}/examples/workspace/`)
  await page.getByRole('button', { name: 'Continue as Ada' }).click(SLOW)
  await page.getByRole('textbox', { name: 'New card' }).waitFor()

  child.kill()
  await expect.poll(() => fetch(page.url()).catch(() => 'stopped')).toBe('stopped')
})

it('shows its steps while it prepares the docs, and then follows edits', SLOW, async () => {
  const { page, url, folder } = await openDashboard('docs/.vitepress')

  // While the progress page cannot ask for news, it stays open and says so.
  await page.route('**/chat.html', (route) =>
    route.request().isNavigationRequest() ? route.continue() : route.abort(),
  )
  await page.goto(`${url}/docs/examples/chat.html`)
  await page.getByRole('heading', { name: 'Preparing the documentation' }).waitFor()
  await page.getByText('npm start does not answer').waitFor()

  const steps = page.getByRole('list', { name: 'Steps' })
  expect(await steps.innerText()).toMatch(/Loading the tools\s+\d+ s/)
  await expectAccessible(page, 'progress')

  await page.unrouteAll()
  await page.getByRole('heading', { name: 'main.ts' }).waitFor(SLOW)

  appendFileSync(join(folder, 'examples/chat/main.ts'), '// An edit\n')
  await page.getByText('// An edit').waitFor()

  const secrets = await fetch(`${url}/docs/@fs${folder}/.dev.vars`)
  expect(secrets.status).toBe(403)
})

it('has the same header and typeface in every section, and marks the open one', SLOW, async () => {
  const { page } = await openDashboard('docs/.vitepress')
  const laptop = page.viewportSize()!

  async function measureHeader(size: typeof PHONE) {
    await page.setViewportSize(size)

    return page.locator('.site-header :is(img, a)').evaluateAll((parts) => ({
      typeface: getComputedStyle(document.body).fontFamily,
      parts: parts.map((part) => [part.textContent, part.getBoundingClientRect().toJSON()]),
    }))
  }

  const expected = [await measureHeader(PHONE), await measureHeader(laptop)]
  const contents = {
    Examples: '.gallery',
    Samples: 'main a',
    Docs: '.hero',
    'HTTP API': 'details',
    Dashboard: '.playground',
  }

  for (const [name, content] of Object.entries(contents)) {
    await follow(page, name)
    await page.locator('.site-header [aria-current=true]', { hasText: name }).waitFor()
    await page.locator(content).first().waitFor(SLOW)

    expect([await measureHeader(PHONE), await measureHeader(laptop)], name).toEqual(expected)
  }
})
