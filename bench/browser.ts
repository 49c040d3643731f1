// Starts Chromium for a benchmark. Each page gets a browser context of its own, so it has its own
// process, cache and storage.

import type { Page } from 'playwright-core'
import { startChromium } from '../test/support/browser.ts'

export async function openBrowser(stack: AsyncDisposableStack): Promise<() => Promise<Page>> {
  const browser = stack.use(await startChromium())
  return async () => {
    const page = await browser.newPage()
    page.on('pageerror', (error) =>
      process.stderr.write(`page error: ${error.stack ?? error.message}\n`),
    )
    return page
  }
}
