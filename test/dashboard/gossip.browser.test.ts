// Uses the Gossip page in a real browser. The page's own account is not enough, so the tests also
// watch its traffic with the edge through the browser's debugging protocol.

import type { Page, WebSocket } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import type { LocalEdge } from '../support/servers/local-edge.ts'
import { seriousFindings } from './axe.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'
import { PlaygroundPage } from './playground-page.ts'

let edge: LocalEdge
let browser: TestBrowser
let page: Page
let errors: string[]
const sockets: WebSocket[] = []
/** Every socket, frame and request between the peers and the edge. */
const traffic: string[] = []

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    startEdgeWithDashboard({ ICE_SERVERS: '[]' }),
    TestBrowser.launch(),
  ])

  page = await browser.emptyPage()
  errors = new PlaygroundPage(page).errors
  await page.emulateMedia({ reducedMotion: 'reduce' })

  page.on('websocket', (socket) => {
    sockets.push(socket)
    traffic.push(socket.url())
    socket.on('framesent', ({ payload }) => traffic.push(String(payload)))
    socket.on('framereceived', ({ payload }) => traffic.push(String(payload)))
  })

  // The main frame is the dashboard itself, which keeps checking the edge's health.
  page.on('request', (request) => {
    if (request.frame() !== page.mainFrame()) {
      traffic.push(request.url())
    }
  })

  await page.goto(`${edge.url}/#gossip`)
})
afterEach(() => expect(errors.splice(0)).toEqual([]))
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const countOpenSockets = () => sockets.filter((socket) => !socket.isClosed()).length
const shows = (selector: string, text: string | RegExp) =>
  page.locator(selector, { hasText: text }).waitFor({ timeout: 50_000 })
const flipSwitch = () => page.getByRole('switch', { name: 'Cut off the edge' }).click()

async function send(sender: string, text: string): Promise<void> {
  await page.getByLabel('From', { exact: true }).selectOption(sender)
  await page.getByLabel('Message', { exact: true }).fill(text)
  await page.keyboard.press('Enter')
}

it('links sixteen peers, and spreads a first message by itself', async () => {
  await shows('.outcome', /Ada: “The hike starts at nine.” Everyone had it after [<\d,]+ ms/)
  await shows('#gossip-summary', /\d\d direct links 16 of 16 reach the edge/)
  await shows('tbody tr', /AdaSent itConfirmed by the edge/)

  // The topic has no password, so this also shows that we would notice a message at the edge.
  expect(traffic.join()).toContain('The hike starts at nine.')
})

it('passes a message on to everyone while the edge is cut off and carries nothing', async () => {
  await flipSwitch()
  await shows('.outcome', /The server is gone.* Everyone had it .* without the edge/)
  await shows('#gossip-summary', /\d\d direct links 0 of 16 reach the edge/)
  await expect.poll(countOpenSockets).toBe(0)
  expect(traffic.splice(0).join()).not.toContain('The server is gone')

  await send('Emi', '<b>No server</b>')
  await shows('.outcome', /Emi: “<b>No server<\/b>” Everyone had it/)

  const ways = await page.locator('tbody td:last-child').allInnerTexts()
  const count = (way: string) => ways.filter((each) => each === way).length
  const [neighbours, distant] = [count('From a peer'), count('Passed on, with no link to Emi')]

  expect([neighbours + distant, count('Not confirmed by the edge yet')]).toEqual([15, 1])
  expect(distant).toBeGreaterThan(0)
  await shows('.outcome', `It was passed on to ${distant} of them.`)
  expect(traffic).toEqual([])
})

it('uses the edge again when it returns', async () => {
  await flipSwitch()
  await shows('#gossip-summary', '16 of 16 reach the edge')

  await send('Finn', 'W'.repeat(100))
  await shows('tbody tr', /FinnSent itConfirmed by the edge/)
  await shows('.outcome', /Finn: .* Everyone had it/)
})

it('fits a phone, and is accessible in both colour schemes', async () => {
  expect(await seriousFindings(page)).toEqual([])

  await page.setViewportSize({ width: 360, height: 740 })
  await page.emulateMedia({ colorScheme: 'dark' })
  expect(await seriousFindings(page)).toEqual([])
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
})

it('releases its peers and its graph when the visitor leaves', async () => {
  expect([page.frames().length, page.workers().length]).toEqual([2, 1])

  await page.getByRole('link', { name: 'Admin', exact: true }).click()

  await expect.poll(() => [page.frames().length, page.workers().length]).toEqual([1, 0])
  await expect.poll(countOpenSockets).toBe(0)
})
