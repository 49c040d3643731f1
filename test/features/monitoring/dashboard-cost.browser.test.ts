// Measures the worst-case cost of an open dashboard tab under production conditions.

import { extname } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { dashboardFiles } from '../../../scripts/build-dashboard.ts'
import { OperatorPage } from '../../dashboard/network-page.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'

const TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
}
const STEP_MS = 30_000
const STEPS = 20
const HOURS = (STEPS * STEP_MS) / 3_600_000

it("an administrator's dashboard tab causes at most 600 Durable Object requests an hour, and keeps no object awake", async () => {
  await using edge = await startCloudEdge({ vars: { FEATURES: '*' } })
  const browser = await TestBrowser.launch()
  onTestFinished(() => browser.close())
  const tab = await OperatorPage.open(browser, '', 'about:blank')
  const { page } = tab

  // The Worker's source has no assets, so the test serves the dashboard's files.
  const files = await dashboardFiles()
  const nameOf = ({ pathname }: URL) => pathname.split('/').at(-1) || 'index.html'
  await page.route(
    (url) => files.has(nameOf(url)),
    (route) => {
      const name = nameOf(new URL(route.request().url()))
      return route.fulfill({
        body: Buffer.from(files.get(name) ?? ''),
        contentType: TYPES[extname(name)] ?? 'image/svg+xml',
      })
    },
  )

  // Every response reports a different number of peers, so that the page also reloads the topology
  // each time.
  let peers = 0
  await page.route('**/network/health?*', async (route) => {
    await route.fulfill({ json: { ...(await (await route.fetch()).json()), peers: ++peers } })
  })
  await page.clock.install()
  await page.goto(`${edge.url}/#admin`)
  await tab.signIn(ADMIN_TOKEN)
  const topologyLoaded = () => page.waitForResponse('**/network/topology?*')
  await Promise.all([topologyLoaded(), tab.find('nav a[href^="#network"]').click()])
  await edge.resetMeters()

  for (let step = 0; step < STEPS; step++) {
    await edge.advance(STEP_MS)
    await Promise.all([topologyLoaded(), page.clock.fastForward(STEP_MS)])
  }

  const { objectRequests, workerRequests, awakeMs } = await edge.meters()
  console.info(
    `per hour: ${objectRequests / HOURS} object requests, ${workerRequests / HOURS} Worker requests`,
  )
  expect(objectRequests / HOURS).toBeLessThanOrEqual(600)
  expect(workerRequests / HOURS).toBeLessThanOrEqual(500)
  expect(awakeMs).toBeLessThan((STEPS * STEP_MS) / 50)
})
