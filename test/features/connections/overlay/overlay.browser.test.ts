// Overlays between real browsers, both with the edge running and after it has been killed.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { OverlayPage } from './overlay-page.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('three browsers in an overlay link to each other, exchange messages, and close idle links after one leaves', async () => {
  const joining = { edge: edge.url, home: 'three', size: 3, settings: { idleMs: 200 } }
  const open = () => OverlayPage.open(browser, joining)
  const [alice, bob, carol] = await Promise.all([open(), open(), open()])
  await Promise.all([alice.hasNeighbours(bob, carol), bob.hasNeighbours(alice, carol)])
  expect(await alice.sends('reliable', bob)).toBe(true)
  await bob.logs(`reliable from ${alice.id}`)
  await bob.sends('unreliable', alice, { reliable: false })
  await alice.logs(`unreliable from ${bob.id}`)
  expect(await alice.report()).toMatchObject({
    rooms: [],
    connections: { held: 2, overlays: [{ name: 'test', shape: 'complete', neighbours: 2 }] },
  })
  const held = await alice.page.evaluateHandle((id) => sdk.hold(member.waypost, id), carol.id)
  await carol.page.evaluate(() => member.overlay.leave())
  await alice.hasNeighbours(bob)
  await bob.hasNeighbours(alice)

  // Bob's link to Carol is idle, so it closes. Alice has a hold on her link to Carol, so that link
  // stays open.
  await expect
    .poll(async () => (await carol.report()).links.map(({ peer }) => peer))
    .toEqual([alice.id])
  expect(await held.evaluate(({ state, roundTripMs }) => [state, typeof roundTripMs])).toEqual([
    'up',
    'number',
  ])
  await held.evaluate((link) => link.release())
  await expect
    .poll(async () => (await alice.report()).links.map(({ peer }) => peer))
    .toEqual([bob.id])
})

/** Bob belongs to two groups, so he is the only peer that both Alice and Carol know. */
async function chain(name: string): Promise<readonly [OverlayPage, OverlayPage, OverlayPage]> {
  const open = (home: string, temporary?: string) =>
    OverlayPage.open(browser, { edge: edge.url, home, size: 20, ...(temporary && { temporary }) })
  const [alice, carol] = await Promise.all([open(`${name}-a`), open(`${name}-c`)])
  for (const { page } of [alice, carol]) {
    await page.waitForFunction(() => member.waypost.status().online, undefined, { polling: 50 })
  }

  const bob = await open(`${name}-a`, `${name}-c`)
  await Promise.all([
    bob.hasNeighbours(alice, carol),
    alice.hasNeighbours(bob),
    carol.hasNeighbours(bob),
  ])

  return [alice, bob, carol]
}

it('without the edge, two browsers connect directly through a shared neighbour', async () => {
  const [alice, bob, carol] = await chain('direct')
  await edge.kill()
  await alice.hasNeighbours(bob, carol)
  await expect
    .poll(() => alice.report(), { timeout: 30_000 })
    .toMatchObject({ links: [{ via: 'direct' }, { via: 'direct' }], connections: { circuits: 0 } })
  await browser.killPage(bob.page)
  expect(await alice.sends('hello', carol)).toBe(true)
  await carol.logs(`hello from ${alice.id}`)
})

it('a shared neighbour relays messages when there is neither an edge nor a direct path', async () => {
  await edge.up()
  const [alice, bob, carol] = await chain('circuit')
  await alice.page.evaluate(() => {
    globalThis.RTCPeerConnection = class extends RTCPeerConnection {
      constructor() {
        super({ iceTransportPolicy: 'relay' })
      }
    }
  })

  await edge.kill()
  await alice.hasNeighbours(bob, carol)
  expect(await alice.sends('hello', carol)).toBe(true)
  await carol.logs(`hello from ${alice.id}`)
  expect((await alice.report()).connections?.circuits).toBe(1)
  await bob.page.evaluate(() => member.waypost.close())
  await alice.hasNeighbours()
})

it('an overlay suspects and then removes a neighbour that has crashed', async () => {
  await edge.kill()
  await edge.up()

  const settings = { failMs: 7_000 }
  const open = () =>
    OverlayPage.open(browser, { edge: edge.url, home: 'faults', size: 2, settings })
  const [alice, bob] = await Promise.all([open(), open()])
  await Promise.all([alice.hasNeighbours(bob), bob.hasNeighbours(alice)])

  await browser.killPage(bob.page)
  await alice.hasNeighbours()
  const events = await alice.page.evaluate(() =>
    member.log.filter((line) => !line.includes('from')),
  )
  expect(events).toEqual(['joined', 'suspected', 'left'].map((event) => `${event} ${bob.id}`))
})
