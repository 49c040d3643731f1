// Tests the dashboard's network and administration pages in a real browser. Real peers join and
// leave on a real edge, and an administrator blacklists one. The page's performance is measured
// with a fake network of a thousand peers.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createToken } from '../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { root } from '../../scripts/paths.ts'
import { connect } from '../support/clients/connect.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { countDrawing, workDuring } from '../support/pages/frame-cost.ts'
import type { LocalEdge } from '../support/servers/local-edge.ts'
import { tabOrder } from './accessibility.ts'
import { seriousFindings } from './axe.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'
import { LargeNetwork } from './large-network.ts'
import { OperatorPage } from './network-page.ts'

const ADMIN_TOKEN = 'a-token-of-tests-and-of-nothing-else-0123456789a'
/** This text runs a script if the page inserts it as HTML. */
const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>'
/** Size limit for each screenshot, so that the guide loads quickly on slow connections. */
const PICTURE_BYTES_MAX = 200_000
const VARS = { NETWORK_VIEW: 'open', REPORT_EVERY_MS: 500, ADMIN_TOKEN }

let edge: LocalEdge
let browser: TestBrowser
let large: LargeNetwork
let small: LargeNetwork
let opened: OperatorPage[] = []
let peers: ReadyWaypost[] = []

beforeAll(async () => {
  ;[edge, browser, large, small] = await Promise.all([
    startEdgeWithDashboard(VARS),
    TestBrowser.launch(),
    LargeNetwork.start({ peers: 1_000, rooms: 40, links: 6_000 }),
    LargeNetwork.start({ peers: 60, rooms: 4, links: 150 }),
  ])
})
afterEach(async () => {
  const errors = opened.flatMap((tab) => tab.errors)
  await Promise.all([...opened.map((tab) => tab.close()), ...peers.map((peer) => peer.close())])
  opened = []
  peers = []
  expect(errors).toEqual([])
})
afterAll(async () => {
  await browser?.close()
  await Promise.all([large?.stop(), small?.stop()])
  await edge?.stop()
})

async function open(address: string, url = edge.url): Promise<OperatorPage> {
  const tab = await OperatorPage.open(browser, url, address)
  opened.push(tab)
  return tab
}

async function peerIn(network: string, room: string): Promise<ReadyWaypost> {
  const peer = await connect(edge.url, { network })
  peers.push(peer)
  await peer.room(room).ready

  return peer
}

describe('network page', () => {
  it('shows peers as they join and leave', async () => {
    const tab = await open('#network/watched')
    await tab.shows('.graph-summary', /^0 peers in 0 rooms/)
    await tab.find('.graph-empty').waitFor()
    await tab.shows('#network-freshness', 'Updated every 1 s')
    await peerIn('watched', MARKUP)
    const other = await peerIn('watched', MARKUP)
    await tab.shows('.graph-summary', /^2 peers in 1 room,/)
    await tab.find('#peer-search').fill(other.id)
    await tab.find('#peer-search').press('Enter')
    await tab.shows('.details', other.id)
    await tab.shows('.tiles', /Healthy peers\d+\sdegraded, \d+\sunhealthy, 0\sdisconnected/)
    await tab.shows('.details', /Status(healthy|degraded|unhealthy).*Received\d+ messages?/)

    // The page shows the room's name as text, never as markup.
    await tab.shows('.details', MARKUP)
    expect(await tab.find('main img, main script').count()).toBe(0)
    await other.close()
    await tab.shows('.graph-summary', /^1 peer in 1 room,/)
    await tab.shows('.details', 'This peer has left')
  })

  it('requires the admin token before it shows peers, if the edge makes only totals public', async () => {
    const closed = await startEdgeWithDashboard({ ...VARS, NETWORK_VIEW: 'admin' })
    onTestFinished(() => closed.stop())
    const tab = await open('#network', closed.url)
    await tab.shows('.graph-empty', 'requires the admin token')
    await tab.page.goto(`${closed.url}/#admin`)
    await tab.signIn(ADMIN_TOKEN)
    await tab.find('#admin-token').waitFor({ state: 'hidden' })
    await tab.page.goto(`${closed.url}/#network`)
    await tab.shows('.graph-summary', /^\d+ peers? in/)
  })

  it('explains how to open administration, if the edge has no admin token', async () => {
    const closed = await startEdgeWithDashboard()
    onTestFinished(() => closed.stop())

    const tab = await open('#admin', closed.url)

    await tab.page.getByText('npx wrangler secret put ADMIN_TOKEN').waitFor()
    expect(await tab.find('#admin-token').count()).toBe(0)
  })

  it('shows user ids only to administrators, even if the network view is open', async () => {
    const TOKEN_SECRET = 'T'.repeat(43)
    const closed = await startEdgeWithDashboard({ ...VARS, TOKEN_SECRET })
    onTestFinished(() => closed.stop())
    const userId = `ada@example.org ${MARKUP}`
    const token = await createToken(TOKEN_SECRET, { userId })
    const ada = await connect(closed.url, { token: () => token })
    peers.push(ada)
    await ada.room('lobby').ready
    const tab = await open('#network', closed.url)
    await tab.page.getByRole('link', { name: 'Sign in to see user IDs' }).click()
    await tab.signIn(ADMIN_TOKEN)
    await tab.find('nav a[href^="#network"]').click()
    await tab.find('#peer-search').fill('ada@')
    await tab.shows('.peer-option', 'ada@example.org')
    await tab.find('#peer-search').press('Enter')
    await tab.shows('.details', userId)
    expect(await tab.find('main img, main script').count()).toBe(0)

    // The administrator goes first, because the edge caches its answer for the next callers.
    for (const route of ['topology', `peer/${ada.id}`]) {
      for (const bearer of [ADMIN_TOKEN, undefined, token]) {
        const headers = bearer ? { Authorization: `Bearer ${bearer}` } : {}
        const text = await (await fetch(`${closed.url}/network/${route}`, { headers })).text()
        expect(text).toContain(ada.id)
        expect(text.includes(userId), route).toBe(bearer === ADMIN_TOKEN)
      }
    }
  })

  it('shows the whole graph without scrolling at 1366 × 768, and the same traffic in the tiles and the charts', async () => {
    const tab = await open('#network', small.url)
    await tab.page.setViewportSize({ width: 1366, height: 768 })
    await tab.shows('.tiles', 'Relayed messages48,21158.6 MiB in 5 min')
    await tab.shows('.charts', /48,211 in the last 5 min.*58.6 MiB in the last 5 min/)
    await tab.settled()
    const { y = 0, height = 0 } = (await tab.find('canvas.graph').boundingBox()) ?? {}
    expect(height).toBeGreaterThan(350)
    expect(y + height).toBeLessThan(768)
  })

  it('rejects an invalid network name, and can then open another network', async () => {
    const tab = await open(`#network/${encodeURIComponent(MARKUP)}`)
    await tab.shows('.problem', 'A name must start with')
    await tab.find('#network-network').fill('somewhere-else')
    await tab.find('#network-network').press('Enter')
    await tab.shows('.graph-summary', /^0 peers/)
    expect(new URL(tab.page.url()).hash).toBe('#network/somewhere-else')
  })

  it('can be used with the keyboard alone, and shows a visible focus indicator', async () => {
    const tab = await open('#network', small.url)
    await tab.settled()
    await tab.shows('.tiles', '1,204912 gets, 847 found; 61 puts')
    await tab.find('#peer-search').focus()
    await tab.page.keyboard.type('chess')
    await tab.shows('.peer-finder .empty', /^\d+ of 60 peers/)
    await tab.page.keyboard.press('ArrowDown')
    const first = await tab.find('.details h3').textContent()
    expect(first).toMatch(/^Peer …/)
    await tab.page.keyboard.press('ArrowDown')
    expect(await tab.find('.details h3').textContent()).not.toBe(first)
    const active = await tab.find('.peer-options').getAttribute('aria-activedescendant')
    expect(await tab.find(`#${active}`).getAttribute('aria-selected')).toBe('true')
    await tab.page.keyboard.press('Escape')
    await tab.shows('.details h3', 'No peer selected')
    const { present, reached, unmarked } = await tabOrder(tab.page)
    expect(reached).toEqual(present)
    expect(unmarked).toEqual([])
  })

  it('shows how long the edge has been unresponsive, and recovers when it responds again', async () => {
    const network = await LargeNetwork.start({ peers: 3, rooms: 1, links: 2 })
    try {
      const tab = await open('about:blank', '')

      // Use a fake clock, so that the test does not have to wait.
      await tab.page.clock.install()
      await tab.page.goto(`${network.url}/#network`)
      await tab.shows('#network-freshness', 'Updated every 30 s')
      network.pause()
      await tab.page.clock.runFor(41_000)
      await tab.shows(
        '#network-freshness',
        /^No update for 4\d s\. This data is from \d\d:\d\d:\d\d\. The edge did not respond\.$/,
      )
      network.resume()
      await tab.page.clock.runFor(31_000)
      await tab.shows('#network-freshness', 'Updated every 30 s')
    } finally {
      await network.stop()
    }
  })
})

describe('network page: a thousand peers with six thousand links', () => {
  it('lays out the graph quickly, and pans and zooms it smoothly', async () => {
    const tab = await open('about:blank', '')
    const drawn = await countDrawing(tab.page)
    await tab.page.goto(`${large.url}/#network`)
    const began = performance.now()
    await tab.settled()
    const settledMs = performance.now() - began
    const place = await tab.find('canvas.graph').boundingBox()
    const [x, y] = [(place?.x ?? 0) + 300, (place?.y ?? 0) + 250]
    const { mouse } = tab.page
    await mouse.move(x, y)
    const before = await drawn()
    const work = await workDuring(tab.page, async () => {
      for (let turn = 0; turn < 24; turn++) {
        await mouse.wheel(0, turn < 12 ? -80 : 80)
      }

      await mouse.down()

      for (let step = 0; step < 24; step++) {
        await mouse.move(x + step * 6, y + step * 3)
      }

      await mouse.up()
    })

    const rounded = Object.entries(work).map(([name, value]) => `${name} ${value.toFixed(1)}`)
    console.log(`a thousand peers: settled in ${Math.round(settledMs)} ms, ${rounded.join(', ')}`)
    expect(work.frames).toBeGreaterThan(10)
    const after = await drawn()
    const pictures = after.pictures - before.pictures
    const strokes = (after.strokes - before.strokes) / pictures
    console.log(`${pictures} pictures of ${Math.round(strokes)} strokes in ${work.frames} frames`)

    // The page must draw only once per frame, however many events arrive. It must also batch many
    // links into each canvas stroke, because drawing links one by one is slow.
    expect(pictures).toBeGreaterThan(10)
    expect(pictures).toBeLessThanOrEqual(work.frames + 2)
    expect(strokes).toBeLessThan(6_000 / 16)

    // The layout is computed in a worker, so no task on the main thread should take much longer
    // than drawing a frame.
    expect(work.longestTaskMs).toBeLessThan(8 * work.perFrameMs)
  })
})

/** Returns the peer's blacklist entry, as the edge reports it to an administrator. */
async function listingOf(id: string): Promise<unknown> {
  const answer = await fetch(`${edge.url}/network/peer/${id}?network=administered`, {
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}` },
  })
  return ((await answer.json()) as { blacklisted?: unknown }).blacklisted
}

describe('administration', () => {
  it('lets an administrator ban a peer and lift the ban, and records both actions in the audit log', async () => {
    const banned = await peerIn('administered', 'lobby')
    const tab = await open('#admin/administered')
    await tab.signIn('not-the-token-of-this-deployment-at-all')
    await tab.shows('#token-problem', 'The admin token is wrong')
    await tab.signIn(ADMIN_TOKEN)
    await tab.shows('#blacklist-status', 'No peers are banned.')
    await tab.find('#blacklist-id').fill('nobody')
    await tab.find('#blacklist-id').press('Enter')
    await tab.shows('#blacklist-problem', 'This is not a valid peer ID')
    await tab.find('#blacklist-id').fill(banned.id)
    await tab.find('#blacklist-note').fill(MARKUP)
    await tab.find('#blacklist-note').press('Enter')
    await tab.shows('#blacklist-status', '1 peer banned.')
    await tab.shows('#blacklist-rows', MARKUP)
    await tab.shows('#audit-rows', /POST \/network\/blacklist.*201.*reason: admin/s)
    expect(await tab.find('main img, main script').count()).toBe(0)
    expect(await listingOf(banned.id)).toMatchObject({
      reason: 'admin',
      untilMs: expect.any(Number),
      note: MARKUP,
    })

    const removal = tab.find('#blacklist-rows button')
    await removal.click()
    await tab.shows('#blacklist-rows button', 'Confirm')
    await removal.click()
    await tab.shows('#blacklist-status', 'No peers are banned.')
    await tab.shows('#audit-rows', 'DELETE /network/blacklist/:id')

    // The ban has removed the peer from its room, so once its entry is deleted the edge no longer
    // knows the peer.
    await expect.poll(() => listingOf(banned.id)).toBeUndefined()
  })

  it('lets an administrator ban the selected peer and lift the ban, with a confirmation step for each action', async () => {
    const [good, banned] = [
      await peerIn('administered', 'square'),
      await peerIn('administered', 'square'),
    ]

    // The page requests a peer's details only once, so the edge must know both peers first.
    for (const { id } of [good, banned]) {
      await expect.poll(() => listingOf(id)).toBeNull()
    }

    const tab = await open('#network/administered')
    await tab.shows('.peer-finder .empty', /^2 peers/)
    const chooses = async (id: string) => {
      await tab.find('#peer-search').fill(id)
      await tab.find('#peer-search').press('Enter')
    }
    await chooses(banned.id)
    await tab.shows('.details', 'Not banned.')

    // Without the admin token, the page shows no button for banning a peer.
    expect(await tab.find('.peer-listing button').count()).toBe(0)
    await tab.page.goto(`${edge.url}/#admin/administered`)
    await tab.signIn(ADMIN_TOKEN)
    await tab.shows('#token-in-use', 'until this page is reloaded')
    await tab.find('nav a[href^="#network"]').click()
    await chooses(good.id)
    await chooses(banned.id)
    await tab.shows('.details', banned.id)
    const button = tab.find('.peer-listing button')
    await button.click()
    await tab.shows('.peer-listing button', 'Confirm')
    await expectAccessible(tab, 'a chosen peer')
    expect(await listingOf(banned.id)).toBeNull()
    await button.click()
    await tab.shows('.details', 'Banned until')
    expect(await listingOf(banned.id)).toMatchObject({
      reason: 'admin',
      untilMs: expect.any(Number),
    })
    await tab.shows('.peer-listing button', 'Remove from blacklist')
    await expectAccessible(tab, 'a listed peer')
    await button.click()
    await button.click()
    await expect.poll(() => listingOf(banned.id)).toBeFalsy()
    await tab.shows('.peer-listing button', 'Add to blacklist')
    expect(await listingOf(good.id)).toBeNull()
  })

  it('stores the token in the tab only if the user opts in, and never puts it in a URL', async () => {
    const tab = await open('#admin')
    const addresses: string[] = []
    tab.page.on('request', (request) => addresses.push(request.url()))
    await tab.signIn(ADMIN_TOKEN)
    await tab.shows('#token-in-use', 'until this page is reloaded')
    await tab.page.reload()
    await tab.find('#admin-keep').check()
    await tab.signIn(ADMIN_TOKEN)
    await tab.shows('#token-in-use', 'until this tab is closed')
    await tab.page.reload()
    await tab.shows('#token-in-use', 'until this tab is closed')
    await tab.page.getByRole('button', { name: 'Sign out' }).click()
    await tab.page.reload()
    await tab.find('#admin-token').waitFor()
    expect(addresses.filter((address) => address.includes(ADMIN_TOKEN))).toEqual([])
    expect(addresses.some((address) => address.includes('/network/blacklist'))).toBe(true)
  })
})

describe('dashboard: every page', () => {
  it('axe finds no serious problem on any page, in either colour scheme', async () => {
    const tab = await open('#network', small.url)
    await tab.page.emulateMedia({ reducedMotion: 'reduce' })
    await tab.settled()
    await tab.find('.peer-option').first().click()
    await tab.find('summary').getByText('Show as a table').click()
    await expectAccessible(tab, '#network')

    for (const address of ['#admin', '#doctor']) {
      await tab.page.goto(`${edge.url}/${address}`)
      await tab
        .find(`#page-${address.slice(1).split('/')[0]} h2`)
        .first()
        .waitFor()

      if (address === '#admin') {
        await tab.signIn(ADMIN_TOKEN)
      }

      await expectAccessible(tab, address)
    }
  })

  it('the network and administration pages fit on a phone screen', async () => {
    const tab = await open('#network', small.url)
    await tab.page.setViewportSize({ width: 360, height: 740 })
    await tab.settled()

    for (const address of ['#network', '#admin']) {
      await tab.find(`nav a[href^="${address}"]`).click()
      await tab
        .find(`#page-${address.slice(1)} h2`)
        .first()
        .waitFor()
      expect(await tab.page.evaluate(() => document.documentElement.scrollWidth), address).toBe(360)
    }
  })
})

async function expectAccessible({ page }: OperatorPage, address: string): Promise<void> {
  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme })
    expect(await seriousFindings(page), `${address} ${colorScheme}`).toEqual([])
  }
}

it.each(['network.png', 'history.png', 'administration.png'])(
  'the operations guide shows %s, which is small',
  (name) => {
    expect(readFileSync(join(root, 'docs', 'operations.md'), 'utf8')).toContain(`images/${name}`)
    expect(readFileSync(join(root, 'docs', 'images', name)).length).toBeLessThan(PICTURE_BYTES_MAX)
  },
)
