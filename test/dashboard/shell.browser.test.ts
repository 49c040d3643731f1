// Tests the shell around the dashboard's pages on a closed edge, and the captions of the demo.

import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { createToken } from '../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { Narrator } from '../../scripts/demo/narrator.ts'
import { startTourServer } from '../../scripts/demo/tour-server.ts'
import { read } from '../../scripts/repository/repository-files.ts'
import { connect } from '../support/clients/connect.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { freePort, type LocalEdge } from '../support/servers/local-edge.ts'
import { seriousFindings } from './axe.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'
import { OperatorPage } from './network-page.ts'

const TOKEN_SECRET = 'T'.repeat(43)

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  edge = await startEdgeWithDashboard({ TOKEN_SECRET, NETWORK_VIEW: 'open', REPORT_EVERY_MS: 500 })
  browser = await TestBrowser.launch()
})
afterEach(() => browser.closePages())
afterAll(() => Promise.all([browser?.close(), edge?.stop()]))

it('has the same logo as the examples', () => {
  expect(read('dashboard/icon.svg')).toBe(read('examples/shared/icon.svg'))
})

it("opens on the network's status if the edge is closed", async () => {
  const tab = await OperatorPage.open(browser, edge.url, '')

  await tab.shows('.graph-summary', '0 peers')
  await tab.shows('#access', 'This edge is closed')
  expect(await tab.find('.problem:visible').count()).toBe(0)

  await tab.page.getByRole('link', { name: 'Playground' }).click()
  await tab.shows('#page-try', 'The playground needs an open edge')
  expect(tab.errors).toEqual([])
})

it('links only to the sections that a deployed edge has', async () => {
  const { page } = await OperatorPage.open(browser, edge.url, '')
  const sections = page.getByRole('navigation', { name: 'Sections' }).getByRole('link')
  expect(await sections.allInnerTexts()).toEqual(['Dashboard', 'HTTP API'])

  await sections.last().click()
  await page.getByRole('heading', { name: 'HTTP API' }).waitFor()
  await sections.first().click()
  await page.locator('.graph-summary').waitFor()
})

it('says so if a page cannot be loaded, and shows it after a reload', async () => {
  const tab = await OperatorPage.open(browser, edge.url, '#admin')
  await tab.page.route('**/network.css', (route) => route.abort(), { times: 1 })

  await tab.page.getByRole('link', { name: 'Network' }).click()
  await tab.shows('#page-network', 'network.css could not be fetched')

  await tab.page.getByRole('button', { name: 'Reload' }).click()
  await tab.shows('.graph-summary', '0 peers')
})

it('reports an error that occurs while a page renders', async () => {
  const tab = await OperatorPage.open(browser, edge.url, '#admin')
  await tab.page.route('**/network/health?*', (route) => route.fulfill({ json: {} }))

  await tab.page.getByRole('link', { name: 'Network' }).click()

  await tab.shows('#page-network', 'This page could not be shown')
  expect(tab.errors).not.toEqual([])
})

it("names the demo's peers, and continues its captions while the edge is down", async () => {
  const narrator = new Narrator(
    [
      { title: 'A phone joins', story: 'It enters the lobby.' },
      { title: 'The edge dies', story: 'Its process is killed.' },
    ],
    false,
  )

  const tour = await startTourServer({
    port: await freePort(),
    edgePort: Number(new URL(edge.url).port),
    state: () => ({
      steps: narrator.steps,
      peers: [{ id: phone.id, name: 'phone-1', tier: 'phone' }],
    }),
  })

  onTestFinished(tour.close)

  // The phone connects through the tour's server, as the playground does during the demo.
  const phone: ReadyWaypost = await connect(new URL(tour.url).origin, {
    token: () => createToken(TOKEN_SECRET, { userId: 'ada' }),
  })
  onTestFinished(() => phone.close())
  await narrator.tell(async () => {
    const room = await phone.room('lobby').ready
    narrator.check(room.state === 'online', 'the phone is online')
  })

  const tab = await OperatorPage.open(browser, '', tour.url)
  await tab.shows('.tour', /A phone joins.*the phone is online/)
  await tab.shows('.peer-option', 'phone-1')
  await tab.shows('.peer-group', 'Phones (1)')
  expect(await seriousFindings(tab.page)).toEqual([])

  await narrator.tell(() => edge.kill())
  await tab.shows('#edge-pill', 'Edge unreachable')
  await tab.shows('.tour', /2 of 2 steps passed.*The edge dies/)

  await tab.page.getByRole('button', { name: 'Step 1' }).click()
  await tab.shows('.tour-caption', 'It enters the lobby.')

  tour.close()
  await tab.shows('.tour', 'The demo has stopped')
})
