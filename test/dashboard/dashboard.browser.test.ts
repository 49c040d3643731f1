// Tests the dashboard's first page in real browsers against a real edge. Two tabs must find each
// other and chat, and the page must work on a phone, by keyboard, and in both colour schemes.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import type { LocalEdge } from '../support/local-edge.ts'
import { controlsOf, faintTexts, tabOrder } from './accessibility.ts'
import { DashboardPage } from './dashboard-page.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'

let edge: LocalEdge
let browser: TestBrowser
let rooms = 0
const opened: DashboardPage[] = []

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([startEdgeWithDashboard(), TestBrowser.launch()])
})
afterEach(() => expect(opened.flatMap((tab) => tab.errors.splice(0))).toEqual([]))
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function open(room: string): Promise<DashboardPage> {
  const tab = await DashboardPage.open(browser, edge, room)
  opened.push(tab)
  return tab
}

async function pair(): Promise<{ a: DashboardPage; b: DashboardPage }> {
  const room = `dashboard ${++rooms}`
  const [a, b] = await Promise.all([open(room), open(room)])
  await Promise.all([a.renames('Alice'), b.renames('Bob')])
  await Promise.all([a.sees('Bob'), b.sees('Alice')])
  return { a, b }
}

/**
 * Opens two tabs for several tests to share, because opening a tab costs two seconds of CPU time.
 * Only the last test may close a tab.
 */
function sharedPair() {
  const tabs = {} as Awaited<ReturnType<typeof pair>>
  beforeAll(async () => void Object.assign(tabs, await pair()))
  afterAll(() => browser.closePages())
  return tabs
}

describe('dashboard: two tabs in one room', () => {
  const tabs = sharedPair()

  it('the button for a second tab opens that tab in the same room, and the two tabs find each other', async () => {
    const first = await open(`dashboard ${++rooms}`)
    await first.find('#people-empty').waitFor()
    const [page] = await Promise.all([
      first.page.context().waitForEvent('page'),
      first.find('#another-tab').click(),
    ])
    const second = await DashboardPage.of(page)
    await Promise.all([first.sees(await second.name()), second.sees(await first.name())])
    expect(await first.name()).toMatch(/^Guest \d+$/)
    expect(await first.find('#people-count').textContent()).toBe('1')
    expect(second.page.url()).toBe(first.page.url())
  })

  it('a peer is shown with its direct connection and its round-trip time', async () => {
    const { a, b } = tabs
    await Promise.all([a.reaches('Bob', 'direct'), b.reaches('Alice', 'direct')])
    await a
      .row('Bob')
      .getByText(/^[<\d]+ ms$/)
      .waitFor()
  })

  it('a message arrives, and its sender sees that it was delivered', async () => {
    const { a, b } = tabs
    await Promise.all([a.reaches('Bob', 'direct'), b.reaches('Alice', 'direct')])
    const sent = await a.says('hello')
    await sent.getByText(/^delivered · direct · [<\d]+ ms$/).waitFor()
    const heard = await b.hears('hello')
    expect(await heard.locator('.who').textContent()).toMatch(/^Alicedirect/)
  })

  it('shows a changed name immediately', async () => {
    const { a, b } = tabs
    await b.renames('Robert')
    await a.sees('Robert')
    await b.renames('Bob')
    await a.sees('Bob')
  })

  it('names and messages from other peers are shown as text, never as markup', async () => {
    const { a, b } = tabs
    const markup = '<img src=x onerror=alert(1)>'
    await b.renames(`  ${markup}\u202e `)
    await a.sees(markup)
    await b.says(`<b>${markup}</b>`)
    const line = await a.hears(`<b>${markup}</b>`)
    expect(await line.locator('b, img').count()).toBe(0)
    expect(await a.find('.people img, .chat img').count()).toBe(0)
    await b.renames('Bob')
    await a.sees('Bob')
  })

  it('the code sample on the page joins the room when it is run in the console', async () => {
    const { a, b } = tabs
    const code = await a.find('#snippet').textContent()
    await a.page.evaluate(`(async () => { ${code} })()`)
    const line = await b.hears('Hello, everyone')
    expect(await line.locator('.name').textContent()).toBe('Console')
  })

  it('a closed tab leaves the room', async () => {
    const { a, b } = tabs
    await b.page.close()
    await a.seesNo('Bob')
    await a.notes('Bob left')
  })
})

describe('dashboard: the room', () => {
  it('a tab set to "relay only" has no direct connection, and both tabs show the reason', async () => {
    const { a, b } = await pair()
    await a.find('#relay-only').check()
    await a.joined()
    await Promise.all([a.sees('Bob'), b.reaches('Alice', 'relay')])
    for (const row of [a.row('Bob'), b.row('Alice')])
      await row.getByText('Not direct: one side has chosen relay only').waitFor()
    const sent = await b.says('by the relay')
    await sent.getByText(/^delivered · relay · [<\d]+ ms$/).waitFor()
  })

  it('a tab that switches to another room leaves the previous one', async () => {
    const { a, b } = await pair()
    await b.find('#room').fill('somewhere / else')
    await b.find('#room').press('Enter')
    await a.seesNo('Bob')
    await b.find('#room-title').getByText('somewhere / else').waitFor()
    await b.joined()
    expect(await b.find('.person').count()).toBe(0)
  })

  it('shows why an invalid room name was rejected, and can then join another room', async () => {
    const tab = await open(`dashboard ${++rooms}`)
    await tab.page.evaluate(() => {
      location.hash = `\u202e${'x'.repeat(200)}`
    })
    await tab.find('#room-pill').getByText('Disconnected').waitFor()
    expect(await tab.find('#room-why').textContent()).toMatch(/^join: .{1,115}…$/)
    expect(await tab.find('#room-name').textContent()).toBe(`${'x'.repeat(47)}…`)
    await tab.page.setViewportSize({ width: 360, height: 740 })
    expect(await tab.page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
    await tab.find('#join-again').click()
    await tab.find('#room-pill').getByText('Disconnected').waitFor()
    await tab.find('#room').fill(`dashboard ${++rooms}`)
    await tab.find('#room').press('Enter')
    await tab.joined()
  })

  it('reports an edge outage, keeps delivering direct messages, and rejoins the room when the edge is back', async () => {
    const { a, b } = await pair()
    await Promise.all([a.reaches('Bob', 'direct'), b.reaches('Alice', 'direct')])
    await edge.kill()
    await a.find('#edge-pill').getByText('Edge unreachable').waitFor({ timeout: 3_000 })
    await a.find('#room-pill').getByText('Reconnecting…').waitFor()
    const sent = await a.says('without an edge')
    await sent.getByText(/^delivered · direct/).waitFor()
    await b.hears('without an edge')
    await edge.up()
    await a.edgeIs(/^Edge up · [<\d,]+ ms$/)
    await Promise.all([a.joined(), b.joined(), a.sees('Bob'), b.sees('Alice')])
  })
})

describe('dashboard: the first page', () => {
  const tabs = sharedPair()

  it.each([
    [1366, 768],
    [390, 664],
  ])('shows the chat without scrolling at %i × %i', async (width, height) => {
    const page = await browser.emptyPage()
    await page.setViewportSize({ width, height })
    await page.goto(edge.url)
    await page.locator('#room-pill', { hasText: 'Joined' }).waitFor()
    const box = await page.locator('#composer').boundingBox()
    expect((box?.y ?? height) + (box?.height ?? 0)).toBeLessThan(height)
  })

  it('fits on a phone screen, even with long names and messages', async () => {
    const { a, b } = tabs
    await a.page.setViewportSize({ width: 360, height: 740 })
    await b.renames('WWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWW')
    await b.says('W'.repeat(900))
    await a.hears('W'.repeat(900))
    const widths = await a.page.evaluate(() => [document.documentElement.scrollWidth, innerWidth])
    expect(widths).toEqual([360, 360])
    await a.page.setViewportSize({ width: 1280, height: 720 })
    await b.renames('Bob')
    await a.sees('Bob')
  })

  it('does not shift its layout when people and messages arrive', async () => {
    const room = `dashboard ${++rooms}`
    const a = await open(room)
    await a.edgeIs(/^Edge up/)
    await a.page.evaluate(() => {
      const moved: number[] = []
      Object.assign(globalThis, { moved })
      new PerformanceObserver((list) => {
        for (const entry of list.getEntries())
          moved.push((entry as PerformanceEntry & { value: number }).value)
      }).observe({ type: 'layout-shift' })
    })
    const b = await open(room)
    await a.reaches(await b.name(), 'direct')
    await b.says('does anything move?')
    await a.hears('does anything move?')
    const moved = await a.page.evaluate(() => (globalThis as unknown as { moved: number[] }).moved)
    expect(moved.reduce((sum, value) => sum + value, 0)).toBeLessThan(0.01)
  })

  it('has an accessible name for every control, and Tab reaches the controls in reading order with a visible focus outline', async () => {
    const { a } = tabs
    const controls = await controlsOf(a.page)
    expect(controls.length).toBeGreaterThan(12)
    expect(controls.filter(({ name }) => name.trim() === '')).toEqual([])
    expect(controls).toContainEqual({ role: 'textbox', name: 'Message' })
    const { present, reached, unmarked } = await tabOrder(a.page)
    expect(reached).toEqual(present)
    expect(unmarked).toEqual([])
  })

  it.each(['light', 'dark'] as const)(
    'has sufficient text contrast in the %s colour scheme',
    async (colorScheme) => {
      const { a, b } = tabs
      await a.page.emulateMedia({ colorScheme })
      await b.says(`from them, ${colorScheme}`)
      await a.hears(`from them, ${colorScheme}`)
      await a.says(`from me, ${colorScheme}`)
      for (const tone of ['good', 'relay', 'bad', 'quiet']) {
        await a.page.evaluate((tone) => {
          for (const element of document.querySelectorAll<HTMLElement>('[data-tone]'))
            element.dataset.tone = tone
        }, tone)
        expect(await faintTexts(a.page, 4.5), tone).toEqual([])
      }
    },
  )

  it('announces arrivals and messages to screen readers', async () => {
    const { a, b } = tabs
    const announced = a.find('#announcer[aria-live="polite"]')
    await b.says('can you hear me')
    await announced.getByText('Bob: can you hear me').waitFor()
    await b.page.close()
    await announced.getByText('Bob left').waitFor()
  })
})
