// A page object for the dashboard's network and administration pages, with a method for each user
// action.

import type { Locator, Page } from 'playwright-core'
import type { TestBrowser } from '../support/pages/browser.ts'

// Console errors that tests cause on purpose: refused requests, and an edge that is down.
const EXPECTED =
  /the server responded with a status of (401|403|404|501)|ERR_CONNECTION|ERR_EMPTY|ERR_ABORTED/

export class OperatorPage {
  readonly page: Page
  /** Other errors in the browser's console, and uncaught exceptions. */
  readonly errors: string[] = []

  private constructor(page: Page) {
    this.page = page
    page.on('pageerror', (error) => this.errors.push(error.message))
    page.on('console', (message) => {
      if (message.type() === 'error' && !EXPECTED.test(message.text())) {
        this.errors.push(message.text())
      }
    })
  }

  static async open(browser: TestBrowser, edge: string, address: string): Promise<OperatorPage> {
    const tab = new OperatorPage(await browser.emptyPage())
    await tab.page.setViewportSize({ width: 1280, height: 900 })
    await tab.page.goto(edge === '' ? address : `${edge}/${address}`)

    return tab
  }

  find(selector: string): Locator {
    return this.page.locator(selector)
  }

  async settled(): Promise<void> {
    await this.find('canvas.graph[data-settled="true"]').waitFor({ timeout: 60_000 })
  }

  async shows(selector: string, words: string | RegExp): Promise<void> {
    await this.find(selector).filter({ hasText: words }).waitFor({ timeout: 30_000 })
  }

  async signIn(token: string): Promise<void> {
    await this.find('#admin-token').fill(token)
    await this.find('#admin-token').press('Enter')
  }

  async close(): Promise<void> {
    await this.page.context().close()
  }
}
