// Tests the dashboard's Operations page and the alert webhook, on an edge with an injected fault.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { seriousFindings } from '../../dashboard/axe.ts'
import { startEdgeWithDashboard } from '../../dashboard/edge-with-dashboard.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { ADMIN_TOKEN } from '../../support/servers/cli.ts'
import type { LocalEdge } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'

const EUROPE = { 'Test-CF': JSON.stringify({ continent: 'EU', longitude: 2 }) }
const OCEANIA = { 'Test-CF': JSON.stringify({ continent: 'OC', longitude: 150 }) }

let browser: TestBrowser
let edge: LocalEdge
let webhook: Webhook

beforeAll(async () => {
  ;[browser, webhook] = await Promise.all([TestBrowser.launch(), Webhook.start()])
  const vars = {
    ADMIN_TOKEN,
    ALERT_URL: webhook.url,
  }
  edge = await startEdgeWithDashboard(vars, {
    entry: 'test/features/monitoring/planted-fault.edge.ts',
    onLog: () => {},
  })
})
afterAll(async () => {
  webhook?.stop()
  await Promise.all([browser?.close(), edge?.stop()])
})

it('the Operations page and the webhook name the route, object class and region of an injected fault', async () => {
  for (let user = 0; user < 12; user++) {
    await fetch(`${edge.url}/v1/bootstrap`, { headers: EUROPE })
    await fetch(`${edge.url}/v1/mailboxes/${peerIdText(new Uint8Array(32).fill(user))}/devices`, {
      headers: OCEANIA,
    })
  }

  const page = await browser.emptyPage()
  await page.goto(`${edge.url}/#operations`)
  await page.getByRole('link', { name: 'Go to Administration' }).click()
  await page.locator('#admin-token').fill(ADMIN_TOKEN)
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'Operations' }).click()

  const cause =
    'mostly at GET /v1/mailboxes/:id/devices, mostly in oc. Calls to RelayMailbox are failing'
  await page.locator('#operations-alerts').getByText(cause).waitFor()
  await expect
    .poll(() => webhook.notices.filter(({ alert }) => alert !== 'outage'))
    .toMatchObject([{ alert: 'errors', text: expect.stringContaining(cause) }])

  for (const range of ['day', 'month', 'hour']) {
    await page.getByRole('link', { name: `Last ${range}` }).click()
    await page.getByText(`The last ${range}, as of`).waitFor()
    await page.getByRole('row', { name: 'Oceania (oc) 12 100 %' }).waitFor()
    await page.getByRole('row', { name: 'RelayMailbox 12' }).waitFor()
    const table = page.locator('#operations-causes table', { hasText: 'Refusals' })
    const counts = await table.locator('tbody tr > :last-child').allTextContents()
    const total = counts.reduce((sum, text) => sum + Number(text), 0)
    expect(await page.locator('.chart', { hasText: 'Refusals' }).textContent()).toContain(
      `Refusals${total} in total`,
    )
  }

  for (const [colorScheme, width] of [
    ['light', 1_280],
    ['dark', 360],
  ] as const) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 800 })
    await expect
      .poll(() => page.evaluate(() => document.documentElement.scrollWidth))
      .toBeLessThanOrEqual(width)
    expect(await seriousFindings(page)).toEqual([])
  }
})
