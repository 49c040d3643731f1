// A page object for the playground, which the tests and the README's recording use.

import type { Locator, Page } from 'playwright-core'

type Name = 'Ada' | 'Bob' | 'Gus'

export class PlaygroundPage {
  readonly page: Page
  /** Errors in the browser's console, and uncaught exceptions. */
  readonly errors: string[] = []

  constructor(page: Page) {
    this.page = page
    page.on('pageerror', (error) => this.errors.push(error.message))
    page.on('console', (message) => {
      if (message.type() === 'error' && !/net::ERR_|WebSocket connection/.test(message.text())) {
        this.errors.push(`${message.text()} ${message.location().url}`)
      }
    })
  }

  async open(url: string): Promise<this> {
    await this.page.goto(url)
    await this.finishStory()
    return this
  }

  control(title: string): Locator {
    return this.page.locator('.switches button', { hasText: title })
  }

  /** Clicks a switch, and resolves to the page's account of what happened. */
  async flip(title: string): Promise<string> {
    await this.control(title).locator('i').click()
    await this.page.evaluate(() => new Promise(requestAnimationFrame))
    return this.finishStory()
  }

  async finishStory(): Promise<string> {
    const end = this.page.locator('[data-state=next], [data-state=failed], .stopped')
    await end.waitFor({ timeout: 50_000 })

    if ((await end.getAttribute('data-state')) !== 'next') {
      throw new Error(await end.innerText())
    }

    return this.page.locator('.steps').innerText()
  }

  window(name: Name): Locator {
    return this.page.getByRole('region', { name: `${name}’s window` })
  }

  notes(name: Name): Locator {
    return this.page.getByLabel(`${name}’s notes`)
  }

  message(name: Name, text: string): Locator {
    return this.window(name).locator('.bubble', { hasText: text })
  }

  async say(name: Name, text: string): Promise<void> {
    await this.page.getByLabel(`Message from ${name}`).fill(text)
    await this.page.keyboard.press('Enter')
  }

  async append(name: Name, text: string): Promise<void> {
    await this.notes(name).press('ControlOrMeta+End')
    await this.page.keyboard.insertText(text)
  }
}
