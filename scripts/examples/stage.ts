// Runs an example as a standalone app, and opens it in Chromium for the pictures in the
// documentation.

import type { Page } from 'playwright-core'
import { ExampleApp } from '../../test/examples/example-app.ts'
import { NextjsApp } from '../../test/examples/nextjs-app.ts'
import type { TestBrowser } from '../../test/support/pages/browser.ts'

export const DESKTOP = { width: 1080, height: 680 }

/**
 * Opens the app in a browser profile of its own, as the guest with this name. `prepare` runs before
 * the page loads.
 */
export type Open = (
  name: string,
  options?: { hash?: string; prepare?(page: Page): Promise<unknown> },
) => Promise<Page>

export async function withExample(
  browser: TestBrowser,
  example: string,
  use: (open: Open) => Promise<void>,
): Promise<void> {
  const app = example === 'nextjs' ? new NextjsApp() : new ExampleApp(example)
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => app.remove())

  if (app instanceof ExampleApp) {
    await app.run('vite', 'build')
  }

  const server = await (app instanceof ExampleApp
    ? app.preview()
    : app.start({ isProduction: true }))
  cleanup.defer(async () => void (await server.stop()))
  cleanup.defer(() => browser.closePages())
  await use(async (name, { hash = '', prepare } = {}) => {
    const page = await browser.emptyPage()
    await page.setViewportSize(DESKTOP)
    await page.addInitScript((name) => sessionStorage.setItem('guest', name), name)
    await prepare?.(page)
    await page.goto(`${server.url}/${hash}`)

    return page
  })
}

export const click = (page: Page, name: string) =>
  page.getByRole('button', { name, exact: true }).click()
export const shows = (page: Page, text: string) =>
  page.getByText(text).first().waitFor({ state: 'attached' })

/** Fills in a field and submits its form. */
export async function write(page: Page, field: string, text: string): Promise<void> {
  await page.getByRole('textbox', { name: field }).fill(text)
  await page.locator('form:focus-within button:enabled').waitFor()
  await page.keyboard.press('Enter')
}

/** Sends each message once the previous one has reached all speakers. */
export async function converse(
  field: string,
  lines: readonly (readonly [Page, string])[],
): Promise<void> {
  for (const [page, text] of lines) {
    await write(page, field, text)
    for (const each of new Set(lines.map(([speaker]) => speaker))) {
      await shows(each, text)
    }
  }
}

/**
 * Signs Ada and Bob in to the workspace, and gives them a conversation and a shared document, which
 * both have open.
 */
export async function furnishWorkspace(open: Open): Promise<[Page, Page]> {
  const [ada, bob] = [await open('Ada'), await open('Bob')]
  await click(ada, 'Continue as Ada')
  await click(bob, 'Continue as Bob')

  for (const page of [ada, bob]) {
    await shows(page, '2 here')
    await page.getByRole('link', { name: 'Team chat' }).click()
  }

  await converse('Message the team', [
    [ada, 'Good morning! Shall we finish the launch plan?'],
    [bob, 'Yes. I’ll meet you in the document.'],
  ])
  await write(ada, 'New document', 'Launch plan')
  await ada.locator('.tiptap[contenteditable=true]').click()
  await ada.keyboard.type('## Before Friday\n- Record the demo\nInvite the beta testers')
  await click(ada, 'Share')
  await bob.getByRole('link', { name: 'Launch plan' }).click()
  await shows(bob, 'Invite the beta testers')

  return [ada, bob]
}
