// Tests that the dashboard shows the verdict on an edge whose mailboxes fail.

import { expect, it, onTestFinished } from 'vitest'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'

it('names the part that has an outage, above every page and in the status of the network', async () => {
  const edge = await startEdgeWithDashboard(
    { REPORT_EVERY_MS: 1_000 },
    { entry: 'test/features/monitoring/planted-fault.edge.ts', onLog: () => {} },
  )
  onTestFinished(() => edge.stop())
  const browser = await TestBrowser.launch()
  onTestFinished(() => browser.close())

  const failAndCheck = async () => {
    await fetch(`${edge.url}/v1/mailboxes/${peerIdText(new Uint8Array(32))}/devices`)
    return (await fetch(`${edge.url}/health`)).status
  }
  await expect.poll(failAndCheck, { interval: 500, timeout: 60_000 }).toBe(503)

  const page = await browser.emptyPage()
  await page.goto(`${edge.url}/#network`)
  await page.locator('#edge-pill').getByText('Edge outage').waitFor()
  await page.locator('#edge-notice').getByText('mailboxes are failing').waitFor()
  await page.locator('#network-pill').getByText('Unhealthy').waitFor()
})
