// Runs examples/partykit with Vite and the built package: a partyserver class and the edge
// in one Worker, and two tabs that use both.
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { ExampleApp } from './example-app.ts'

let app: ExampleApp
beforeAll(() => {
  app = new ExampleApp('partykit')
})
afterAll(() => app?.remove())

async function submit(page: Page, form: string, value: string): Promise<void> {
  await page.fill(`#${form} input`, value)
  await page.click(`#${form} button`)
}

it('lets the PartyKit server decide and store the bids, while the bidders chat over Waypost', async () => {
  const server = await app.dev()
  onTestFinished(async () => void (await server.stop()))
  const browser = await TestBrowser.launch()
  onTestFinished(() => browser.close())
  const [ada, bob] = [await browser.emptyPage(), await browser.emptyPage()]
  for (const page of [ada, bob]) {
    await page.goto(server.url)
  }

  for (const page of [ada, bob]) {
    await page.getByText('2 here').waitFor()
  }

  await submit(ada, 'bid', '50')
  await bob.getByText('$50').waitFor()
  await submit(bob, 'bid', '40')
  await bob.getByText('Your bid was refused.').waitFor()
  await submit(bob, 'chat', 'too much for me')
  await ada.getByText('too much for me').waitFor()
  await bob.reload()
  await bob.getByText('$50').waitFor()
})
