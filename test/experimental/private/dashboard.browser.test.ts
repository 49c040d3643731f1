// Tests the dashboard's panel for private routes.
import { expect, it, onTestFinished } from 'vitest'
import { seriousFindings } from '../../dashboard/axe.ts'
import { startEdgeWithDashboard } from '../../dashboard/edge-with-dashboard.ts'
import { OperatorPage } from '../../dashboard/network-page.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { openPeer } from './peers.ts'

it('shows the number of hops and users of private routes, and nothing else', async () => {
  const vars = { NETWORK_VIEW: 'open', PRIVATE_TICK_MS: 400, REPORT_EVERY_MS: 1_000 }
  const [edge, browser] = await Promise.all([startEdgeWithDashboard(vars), TestBrowser.launch()])
  onTestFinished(async () => void (await Promise.all([browser.close(), edge.stop()])))

  for (const hop of ['entry', 'middle', false] as const) {
    const { waypost } = await openPeer(edge.url, { hop })
    onTestFinished(() => waypost.close())
  }

  const tab = await OperatorPage.open(browser, edge.url, '#network')
  await expect
    .poll(() => tab.find('#private-panel > *').allTextContents(), { timeout: 90_000 })
    .toEqual(['Private routes', '2 hops and 2 users.'])
  expect([await seriousFindings(tab.page), tab.errors]).toEqual([[], []])
})
