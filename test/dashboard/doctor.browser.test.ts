// Tests the doctor page in a real browser against a real edge. The tests block UDP, WebRTC or
// WebSockets and read the findings. The STUN servers are real, but report addresses that simulate
// the kind of NAT that each test needs.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createToken } from '../../client/features/server/index.ts'
import { type Mapping, StunServer } from '../support/network/stun-server.ts'
import { TURN_SECRET, TurnServer } from '../support/network/turn-server.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { needs, REQUIREMENTS } from '../support/requirements.ts'
import type { LocalEdge } from '../support/servers/local-edge.ts'
import { controlsOf, faintTexts, tabOrder } from './accessibility.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'

let edge: LocalEdge
let turn: TurnServer | undefined
let browser: TestBrowser
let stun: StunServer[] = []
/**
 * This page is shared by the tests that need no init script, because opening a new page costs a
 * second of CPU time.
 */
let shared: Page | undefined

beforeAll(async () => {
  turn = REQUIREMENTS.coturn.isMet ? await TurnServer.start() : undefined
  const vars = turn === undefined ? {} : { TURN_URLS: turn.url, TURN_SECRET }
  ;[edge, browser] = await Promise.all([
    startEdgeWithDashboard({ ICE_SERVERS: '[]', ...vars }),
    TestBrowser.launch(),
  ])
})
afterEach(async () => {
  // Does not wait for requests that a test still intercepts.
  await shared?.unrouteAll({ behavior: 'ignoreErrors' })
  await Promise.all(stun.map((server) => server.stop()))
  stun = []
})
afterAll(async () => {
  await browser?.close()
  await Promise.all([edge?.stop(), turn?.stop()])
})

interface Scenario {
  /** The address that each STUN server reports. A `silent` server does not answer. */
  readonly servers?: readonly (Mapping | 'silent' | undefined)[]
  /** Whether the edge announces a TURN server. */
  readonly turn?: boolean
  /** Runs in the page before its own scripts. */
  readonly before?: () => void
}

/** Opens the doctor page, and waits for its findings. */
async function examine({ servers = [], turn: withTurn = false, before }: Scenario): Promise<Page> {
  const page = await newPage(before)
  stun = await Promise.all(servers.map((mapping) => StunServer.start(mapping)))
  const iceServers = stun.map(({ url }) => ({ urls: url }))
  await page.route('**/v1/bootstrap*', async (route) => {
    const response = await route.fetch()
    const { turn: _, ...body } = await response.json()
    await route.fulfill({
      response,
      json: { ...body, iceServers, ...(withTurn && { turn: true }) },
    })
  })

  await page.goto(`${edge.url}/#doctor`)
  await done(page)
  return page
}

async function newPage(before?: () => void): Promise<Page> {
  if (before !== undefined) {
    const page = await browser.emptyPage()
    await page.addInitScript(before)
    return page
  }

  shared ??= await browser.emptyPage()
  await shared.goto('about:blank')
  return shared
}

const done = (page: Page) =>
  page.locator('#findings[aria-busy="false"]').waitFor({ timeout: 60_000 })

async function finding(page: Page, id: string): Promise<{ state: string | null; text: string }> {
  const row = page.locator(`.finding[data-id="${id}"]`)
  const text = (await row.textContent()) ?? ''
  return { state: await row.getAttribute('data-state'), text: text.replace(/\s+/g, ' ').trim() }
}

const ids = (page: Page) =>
  page.locator('.finding').evaluateAll((rows) => rows.map((row) => row.getAttribute('data-id')))

describe('doctor', () => {
  it('reports no problem in a browser without restrictions', async () => {
    const same = { address: '203.0.113.7', port: 40_000 }
    const page = await examine({ servers: [same, same] })
    const seen = 'edge health clock pass socket udp nat turn webrtc crypto storage policy'.split(
      ' ',
    )
    expect(await ids(page)).toEqual(seen)
    const trouble: string[] = []

    for (const id of seen) {
      const { state, text } = await finding(page, id)

      // The installed Chromium may lack some cryptographic algorithms, and this edge has no TURN
      // server. Every other finding must be `ok`.
      if (state !== 'ok' && id !== 'crypto' && id !== 'turn') {
        trouble.push(`${id} ${text}`)
      }
    }

    expect(trouble).toEqual([])
    expect((await finding(page, 'edge')).text).toMatch(/OK.*Responded in [<\d,]+ ms/)
    expect((await finding(page, 'socket')).text).toMatch(
      /Opened in [<\d,]+ ms, with a round trip of [<\d,]+ ms/,
    )
    expect((await finding(page, 'nat')).text).toContain('the same port for all servers')
    expect(await finding(page, 'turn')).toMatchObject({
      state: 'warn',
      text: expect.stringContaining('no TURN server, so calls will fail behind strict NATs'),
    })
    expect(await page.locator('#verdict').textContent()).toMatch(/^This browser connects/)
  })

  it('detects a NAT that uses a different port for each server', async () => {
    const servers = [40_000, 40_001].map((port) => ({ address: '203.0.113.7', port }))
    const page = await examine({ servers })
    expect(await finding(page, 'udp')).toMatchObject({ state: 'ok' })
    const { state, text } = await finding(page, 'nat')
    expect([state, text]).toEqual(['warn', expect.stringContaining('symmetric')])
    expect(await finding(page, 'turn')).toMatchObject({ state: 'warn' })
  })

  it('does not guess the NAT type from a single STUN response', async () => {
    const one = await examine({ servers: [{ address: '203.0.113.7', port: 40_000 }] })
    expect((await finding(one, 'nat')).text).toContain('takes two STUN servers')
  })

  it('reports blocked UDP if no STUN server answers', async () => {
    const page = await examine({ servers: ['silent', 'silent'] })
    expect(stun.map(({ requests }) => requests > 0)).toEqual([true, true])
    const { state, text } = await finding(page, 'udp')
    expect([state, text]).toEqual(['bad', expect.stringContaining('blocks UDP')])
    expect(await finding(page, 'nat')).toMatchObject({ state: 'warn' })
    expect(await finding(page, 'webrtc')).toMatchObject({ state: 'ok' })
    expect(await page.locator('#verdict').textContent()).toContain('has problems')
  })

  it('reports that WebRTC is disabled, and skips the UDP test in that case', async () => {
    const page = await examine({
      servers: [undefined],
      before: () => {
        Reflect.deleteProperty(globalThis, 'RTCPeerConnection')
      },
    })

    const { state, text } = await finding(page, 'webrtc')
    expect([state, text]).toEqual(['bad', expect.stringContaining('no connection can be direct')])
    expect(await ids(page)).not.toContain('udp')
    expect(await finding(page, 'socket')).toMatchObject({ state: 'ok' })
    expect(stun[0]?.requests).toBe(0)
  })

  it('reports blocked WebSockets, a wrong clock and missing storage', async () => {
    const page = await examine({
      before: () => {
        globalThis.WebSocket = class extends WebSocket {
          constructor(_url: string | URL, protocols?: string | string[]) {
            super('ws://127.0.0.1:1/', protocols)
          }
        }

        const now = Date.now.bind(Date)
        Date.now = () => now() + 3_600_000
        Object.defineProperty(globalThis, 'indexedDB', { value: undefined })
      },
    })

    expect(await finding(page, 'socket')).toMatchObject({
      state: 'warn',
      text: expect.stringContaining('use HTTP'),
    })
    const { state, text } = await finding(page, 'clock')
    expect([state, text]).toEqual(['bad', expect.stringMatching(/1 h ahead|59 min \d+ s ahead/)])
    expect(await finding(page, 'storage')).toMatchObject({ state: 'warn' })

    await page.route('**/v1/tunnels', (route) => route.abort())
    await page.getByRole('button', { name: 'Run again' }).click()
    await expect.poll(async () => (await finding(page, 'socket')).state).toBe('bad')
    await done(page)
    expect(await page.locator('#verdict').textContent()).toContain('cannot connect')
  })

  it('reports an edge that does not answer', async () => {
    const page = await examine({})
    await page.route('**/v1/**', (route) => route.abort())
    await page.getByRole('button', { name: 'Run again' }).click()
    await page.locator('#findings[aria-busy="true"]').waitFor()
    await done(page)
    const { state, text } = await finding(page, 'edge')
    expect([state, text]).toEqual(['bad', expect.stringContaining('did not respond.')])
    expect(await finding(page, 'pass')).toMatchObject({ state: 'bad' })

    // The UDP and TURN checks cannot run without the list of servers from the edge.
    expect((await finding(page, 'udp')).text).toContain('Cannot be checked')
    expect(await ids(page)).not.toContain('turn')
  })

  it('shows the error message if the edge refuses the request', async () => {
    const page = await examine({})
    const error = { code: 'misconfigured', message: 'TURN_URLS is set, and TURN_SECRET is not' }
    await page.route('**/v1/bootstrap*', (route) => route.fulfill({ status: 500, json: { error } }))
    await page.getByRole('button', { name: 'Run again' }).click()
    await page.locator('#findings[aria-busy="true"]').waitFor()
    await done(page)
    const { state, text } = await finding(page, 'edge')
    expect([state, text]).toEqual([
      'bad',
      expect.stringContaining(`The edge refused the request: ${error.message}.`),
    ])
    expect(text).toContain('tell the operator of the edge')
    expect(await page.locator('#verdict').textContent()).toContain('the edge refuses it')
  })

  it('copies a report that contains no secrets and no full IP addresses', async () => {
    const servers = [{ address: '203.0.113.7', port: 40_000 }]
    const page = await examine({ servers })
    await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
    await page.getByRole('button', { name: 'Copy report' }).click()
    await page.getByRole('button', { name: 'Copied' }).waitFor()
    const report = await page.evaluate(() => navigator.clipboard.readText())
    expect(report).toContain('[ok] UDP')
    expect(report).toContain('203.0.x.x')
    expect(report).toContain(`edge 127.0.0.1:${edge.port}`)
    const all = `${report} ${await page.locator('body').textContent()}`
    expect(all).not.toContain('203.0.113.7')
    expect(all).not.toMatch(/[\w-]{60,}/) // a pass or a key
  })

  it('sends itself a message through TURN', needs('coturn'), async () => {
    const page = await examine({ turn: true })
    const { state, text } = await finding(page, 'turn')
    expect([state, text]).toEqual(['ok', expect.stringMatching(/A message through it took \d+ ms/)])
    expect(await page.locator('body').textContent()).not.toContain(TURN_SECRET)
  })

  it('reports an error if the edge cannot issue TURN credentials', async () => {
    const page = await newPage()
    await page.route('**/v1/bootstrap*', async (route) => {
      const response = await route.fetch()
      await route.fulfill({ response, json: { ...(await response.json()), turn: true } })
    })
    const error = {
      code: 'turn-unavailable',
      message: 'the TURN service is not responding; try again',
    }
    await page.route('**/v1/turn*', (route) => route.fulfill({ status: 503, json: { error } }))
    await page.goto(`${edge.url}/#doctor`)
    await done(page)
    const { state, text } = await finding(page, 'turn')
    expect([state, text]).toEqual(['bad', expect.stringContaining(error.message)])
  })
})

describe('doctor on a closed edge', () => {
  it('does not blame the network for a refusal, and checks a token', async () => {
    const TOKEN_SECRET = 'a-secret-of-at-least-thirty-two-characters'
    const closed = await startEdgeWithDashboard({ ICE_SERVERS: '[]', TOKEN_SECRET })
    onTestFinished(() => closed.stop())
    const page = await newPage()
    await page.goto(`${closed.url}/#doctor`)
    await done(page)
    expect(await finding(page, 'socket')).toMatchObject({ state: 'ok' })
    expect(await finding(page, 'token')).toMatchObject({ state: 'warn' })
    expect(await page.locator('#verdict').textContent()).toContain('checks need a token')

    const check = async (token: string) => {
      await page.getByLabel('A user’s token').fill(token)
      await page.keyboard.press('Enter')
      await done(page)

      return finding(page, 'token')
    }

    expect(await check('not-a-token')).toMatchObject({
      state: 'bad',
      text: expect.stringContaining('invalid token'),
    })
    expect(await page.locator('#verdict').textContent()).toContain('refuses the token')
    const token = await createToken(TOKEN_SECRET, { userId: 'ada', rooms: ['team-*'] })
    expect(await check(token)).toMatchObject({ state: 'ok' })
    expect(await page.locator('#report').textContent()).not.toContain(token)
  })
})

describe('doctor: accessibility', () => {
  it.each(['light', 'dark'] as const)(
    'has sufficient text contrast in the %s colour scheme',
    async (colorScheme) => {
      const page = await examine({ servers: ['silent'] })
      await page.emulateMedia({ colorScheme })
      await page.locator('#report-details summary').click()
      expect(await faintTexts(page, 4.5)).toEqual([])
    },
  )

  it('can be used with the keyboard, and has a name for every control', async () => {
    const page = await examine({})
    expect((await controlsOf(page)).filter(({ name }) => name === '')).toEqual([])
    const { present, reached, unmarked } = await tabOrder(page)
    expect(present.length).toBeGreaterThanOrEqual(4)
    expect([reached, unmarked]).toEqual([present, []])
  })

  it('links to and from the dashboard, and fits on a phone screen', async () => {
    const page = await examine({})
    await page.setViewportSize({ width: 360, height: 740 })
    const overflow = () => page.evaluate(() => document.documentElement.scrollWidth - innerWidth)
    expect(await overflow()).toBeLessThanOrEqual(0)
    await page.getByRole('link', { name: 'Playground' }).click()
    await page.locator('.playground').waitFor()
    expect(await overflow()).toBeLessThanOrEqual(0)
    await page.getByRole('link', { name: 'Doctor', exact: true }).click()
    await page.locator('#findings').waitFor()
  })
})
