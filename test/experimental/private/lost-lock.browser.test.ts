// Tests private routes in a page from which the browser takes its locks.

import { expect, it, onTestFinished } from 'vitest'
import { losesLock, TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('closes private routes whose lock is lost, because another tab can then open them', async () => {
  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  onTestFinished(() => browser.close().then(() => edge.stop()))
  const page = await browser.page()
  const routes = await page.evaluateHandle(
    async (url) => sdk.openPrivateRoutes(await sdk.connect(url, { identity: 'ada' })).ready,
    edge.url,
  )
  await losesLock(page, 'private/')
  await expect
    .poll(() => routes.evaluate(({ state, error }) => `${state}: ${error?.message}`))
    .toMatch(/^closed: .* lock/)
})
