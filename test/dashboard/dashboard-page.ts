// A page object for the dashboard's first page in one tab, with a method for each user action.

import type { Locator, Page } from 'playwright-core'
import type { TestBrowser } from '../support/browser.ts'
import type { LocalEdge } from '../support/local-edge.ts'

export class DashboardPage {
  readonly page: Page
  /** Errors in the console of the browser, and uncaught exceptions. */
  readonly errors: string[] = []

  private constructor(page: Page) {
    this.page = page
    page.on('pageerror', (error) => this.errors.push(error.message))
    page.on('console', (message) => {
      // Ignores connection errors, since some tests stop the edge.
      if (message.type() === 'error' && !/ERR_CONNECTION|WebSocket connection/.test(message.text()))
        this.errors.push(message.text())
    })
  }

  /** Opens the page in a new browser profile. */
  static async open(browser: TestBrowser, edge: LocalEdge, room: string): Promise<DashboardPage> {
    const page = await browser.emptyPage()
    await page.goto(`${edge.url}/#try/${encodeURIComponent(room)}`)
    return DashboardPage.of(page)
  }

  static async of(page: Page): Promise<DashboardPage> {
    const tab = new DashboardPage(page)
    await tab.joined()
    return tab
  }

  find(selector: string): Locator {
    return this.page.locator(selector)
  }

  async joined(): Promise<void> {
    await this.find('#room-pill')
      .and(this.page.getByText('Joined', { exact: true }))
      // A development server that is still starting may lose a request, which the client retries
      // after 20 s.
      .waitFor({ timeout: 60_000 })
    // Opens the collapsed sections: the name, the other rooms and the code.
    const closed = this.find('#page-try details:not([open]) > summary')
    while ((await closed.count()) > 0) await closed.first().click()
  }

  name(): Promise<string> {
    return this.find('#name').inputValue()
  }

  async renames(name: string): Promise<void> {
    await this.find('#name').fill(name)
    await this.find('#name').press('Enter')
  }

  row(name: string): Locator {
    return this.find('.person').filter({
      has: this.page.locator('.name').getByText(name, { exact: true }),
    })
  }

  async sees(name: string): Promise<void> {
    await this.row(name).waitFor()
  }

  async seesNo(name: string): Promise<void> {
    await this.row(name).waitFor({ state: 'detached' })
  }

  async reaches(name: string, via: 'direct' | 'relay'): Promise<void> {
    await this.row(name).locator('.badge').getByText(via, { exact: true }).waitFor()
  }

  /** Sends a chat message, and returns the element that displays it. */
  async says(text: string): Promise<Locator> {
    await this.find('#text').fill(text)
    await this.find('#text').press('Enter')
    return this.hears(text)
  }

  async hears(text: string): Promise<Locator> {
    const line = this.find('.message').filter({
      has: this.page.locator('.text').getByText(text, { exact: true }),
    })
    await line.waitFor()
    return line
  }

  async notes(text: string): Promise<void> {
    await this.find('.note').getByText(text, { exact: true }).waitFor()
  }

  async edgeIs(words: RegExp): Promise<void> {
    await this.find('#edge-pill').filter({ hasText: words }).waitFor()
  }
}
