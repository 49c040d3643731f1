// Builds the documentation site as it is published: alone, and below a path.

import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { TestBrowser } from '../../support/pages/browser.ts'

const BASE = '/waypost/'
const ORIGIN = 'http://docs.localhost'

const folder = mkdtempSync(join(tmpdir(), 'waypost-docs-'))
let browser: TestBrowser

beforeAll(async () => {
  const args = ['scripts/docs.ts', 'build', '--outDir', join(folder, BASE)]
  const env = { ...process.env, NODE_ENV: undefined, GITHUB_REPOSITORY: undefined, DOCS_BASE: BASE }
  await promisify(execFile)(process.execPath, args, { cwd: root, env })

  browser = await TestBrowser.launch()
}, 300_000)
afterEach(() => browser.closePages())
afterAll(async () => {
  await browser?.close()
  rmSync(folder, { recursive: true })
})

const fileAt = (url: string) => join(folder, new URL(url).pathname.replace(/\/$/, '/index.html'))

async function openOnPhone(path: string): Promise<Page> {
  const page = await browser.emptyPage()
  await page.setViewportSize({ width: 390, height: 844 })
  await page.route('**', (route) => route.fulfill({ path: fileAt(route.request().url()) }))
  await page.goto(ORIGIN + BASE + path)

  return page
}

it('links only to its own pages in the header, and has a search', async () => {
  const page = await openOnPhone('')
  const links = await page
    .locator('.site-navigation a')
    .evaluateAll((all: HTMLAnchorElement[]) => all.map(({ href }) => href))

  expect(links).toContain(ORIGIN + BASE)
  expect(links.filter((link) => !existsSync(fileAt(link)))).toEqual([])

  // The button works once the page's script has taken over.
  await page.waitForFunction(() => '__vue_app__' in document.querySelector('#app')!)
  await page.getByRole('button', { name: 'Search' }).press('Enter')
  await page.getByRole('searchbox').fill('openMail')
  await page.locator('.result').first().waitFor()
})

it('draws diagrams', async () => {
  const page = await openOnPhone('concepts/how-it-works.html')
  await expect.poll(() => page.locator('.diagram svg').count()).toBeGreaterThan(0)
})

it.each(['cost', 'benchmarks', 'operations', 'browsers'])(
  'fits the tables of %s.md on a phone, with several words on a line',
  async (name) => {
    const page = await openOnPhone(`${name}.html`)

    const { tooWide, squeezed } = await page.evaluate(() => {
      const all = (selector: string) => [...document.querySelectorAll<HTMLElement>(selector)]
      const textsOf = (elements: HTMLElement[]) => elements.map((it) => it.innerText.slice(0, 40))
      const isPhrase = (cell: HTMLElement) => cell.innerText.split(' ').length > 3

      return {
        tooWide: textsOf(all('table').filter((table) => table.scrollWidth > table.clientWidth)),
        squeezed: textsOf(all('td').filter((cell) => isPhrase(cell) && cell.clientWidth < 200)),
      }
    })

    expect(await page.locator('table').count()).toBeGreaterThan(0)
    expect(tooWide).toEqual([])
    expect(squeezed).toEqual([])
  },
)
