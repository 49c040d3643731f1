// Opens a tab that a test can really hide, so that Chromium throttles its timers and gives it no
// animation frames. Playwright prevents that in its own pages: it starts Chromium without
// throttling, and makes every page believe that it has the focus.

import { chromium, type Page } from 'playwright-core'
import { onTestFinished } from 'vitest'
import { freePort } from '../servers/local-edge.ts'
import { launchOptions } from './browser.ts'

const FLAGS_AGAINST_THROTTLING = [
  '--disable-background-timer-throttling',
  '--disable-backgrounding-occluded-windows',
  '--disable-renderer-backgrounding',
]

/** Opens an empty, visible page in a separate Chromium, which closes when the test ends. */
export async function openHideablePage(): Promise<Page> {
  const [options, port] = await Promise.all([launchOptions(), freePort()])
  const browser = await chromium.launch({
    ...options,
    args: [...options.args, `--remote-debugging-port=${port}`],
    ignoreDefaultArgs: FLAGS_AGAINST_THROTTLING,
  })
  onTestFinished(() => browser.close())

  // Only the default context of such a connection has no emulated focus (Playwright 1.65).
  const connection = await chromium.connectOverCDP(`http://127.0.0.1:${port}`, { noDefaults: true })
  return connection.contexts()[0]!.newPage()
}

/** Minimizes the window of a page from `openHideablePage`, and waits until it is throttled. */
export async function hide(page: Page): Promise<void> {
  const session = await page.context().newCDPSession(page)
  const { windowId } = await session.send('Browser.getWindowForTarget')
  await session.send('Browser.setWindowBounds', { windowId, bounds: { windowState: 'minimized' } })

  await page.evaluate(async () => {
    const tick = () => new Promise((resolve) => setTimeout(resolve, 10))

    // A throttled page runs its timers once a second.
    for (let tries = 0; tries < 3_000; tries++) {
      const beganAtMs = performance.now()
      await tick()
      if (document.hidden && performance.now() - beganAtMs > 900) {
        return
      }
    }

    throw new Error('the page is not throttled')
  })
}
