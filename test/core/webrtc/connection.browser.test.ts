// Tests two Chromium pages with a real edge. They connect through the relay first, and then
// directly.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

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

/** Returns a function that reads how many offers the page has made since. */
async function countOffers({ page }: PageClient): Promise<() => Promise<number>> {
  const offers = await page.evaluateHandle(() => {
    const offers = { count: 0 }
    const { setLocalDescription } = RTCPeerConnection.prototype
    RTCPeerConnection.prototype.setLocalDescription = function (this: RTCPeerConnection) {
      offers.count += this.remoteDescription === null ? 1 : 0
      return Reflect.apply(setLocalDescription, this, [])
    }

    return offers
  })

  return () => offers.evaluate(({ count }) => count)
}

describe('two pages', () => {
  it('see each other’s presence, and see each other leave', async () => {
    const [alice, bob] = await openPair(browser, edge.url)
    const isNamed = (name: string) =>
      bob.page.waitForFunction((name) => tab.room.peers[0]?.presence.name === name, name)

    // The direct link can open at any moment, and the change of `via` then causes an `update`.
    const events = await alice.events()
    expect(events.filter((event) => event !== `update ${bob.id}`)).toEqual([`join ${bob.id}`])

    await alice.page.evaluate(() => tab.room.updatePresence({ name: 'Alice' }))
    await isNamed('Alice')
    await alice.leaves()
    await bob.sees()
    expect((await bob.events()).at(-1)).toBe(`leave ${alice.id}`)
  })

  it('send through the relay at once, and directly as soon as possible', async () => {
    const [alice, bob] = await openPair(browser, edge.url)
    expect(['relay', 'direct']).toContain(await alice.sends('at once', { to: bob }))
    expect((await bob.receives('at once')).from).toBe(alice.id)
    await areLinked(alice, bob, 'direct')
    expect(await alice.sends('later', { to: bob })).toBe('direct')
    expect((await bob.receives('later')).via).toBe('direct')
    expect(await alice.sends('to all')).toBe('direct')
    await bob.receives('to all')
    expect(await alice.sends({ x: 1 }, { to: bob, reliable: false })).toBe('direct')
    expect((await bob.receives({ x: 1 })).via).toBe('direct')
    const [link] = (await alice.report()).links
    expect(link?.direct).toEqual({ state: 'open' })
    expect(link?.roundTripMs.direct).toBeGreaterThan(0)
  })

  it('exchange a compressed, critical message', async () => {
    const [alice, bob] = await openPair(browser, edge.url)
    await areLinked(alice, bob, 'direct')
    const text = 'All work and no play. '.repeat(50_000)
    await alice.page.evaluate(
      (text) => tab.room.channel('log', { compress: true }).send(text, { priority: 'critical' }),
      text,
    )
    const received = bob.page.evaluate(
      () => new Promise((resolve) => tab.room.channel('log').on('message', resolve)),
    )
    expect(await received).toBe(text)
  })

  it('both use the relay if one of them sets relayOnly, and both report that as the reason', async () => {
    const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
    const room = newRoom()
    await alice.page.evaluate(() => {
      globalThis.RTCPeerConnection = new Proxy(RTCPeerConnection, {
        construct: (...args) => {
          document.title = 'used WebRTC'
          return Reflect.construct(...args)
        },
      })
    })

    await alice.joins(edge.url, room, { relayOnly: true })
    await bob.joins(edge.url, room)
    await bob.sees(alice)
    const notDirect = (peer: PageClient) =>
      peer.page.evaluate(() => tab.waypost.status().links[0]?.notDirect)
    await expect.poll(() => notDirect(bob)).toBe('relay-only')
    expect(await notDirect(alice)).toBe('relay-only')
    expect(await alice.sends('private', { to: bob })).toBe('relay')
    expect(await bob.sends('private too', { to: alice })).toBe('relay')
    expect(await alice.page.title()).not.toBe('used WebRTC')
  })

  it('leave the offer to the member that was there first, and request their ICE servers before there is a peer', async () => {
    const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
    const offers = await Promise.all([alice, bob].map(countOffers))
    const room = newRoom()
    const requests: string[] = []
    alice.page.on('request', (request) => requests.push(request.url()))

    // The feature `connections` would make another offer, to detect the NAT.
    await alice.joins(edge.url, room, { features: [] })
    await expect.poll(() => requests.join(), { timeout: 4_000 }).toContain('v1/bootstrap')

    await bob.joins(edge.url, room, { features: [] })
    await alice.sends('welcome')
    await areLinked(alice, bob, 'direct')
    expect(await Promise.all(offers.map((count) => count()))).toEqual([1, 0])
  })

  it('open only one direct connection when both make an offer at once', async () => {
    const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
    const room = newRoom()

    // In a room with a password, neither peer waits for the other's offer.
    for (const peer of [alice, bob]) {
      await peer.joins(edge.url, room, {}, {}, { password: 'secret' })
    }

    await Promise.all([alice.sees(bob), bob.sees(alice)])
    await Promise.all([alice.sends('glare', { to: bob }), bob.sends('glare', { to: alice })])
    await areLinked(alice, bob, 'direct')
    expect(await alice.sends('after', { to: bob })).toBe('direct')
    expect(await bob.sends('after', { to: alice })).toBe('direct')
    expect(await bob.messages()).toEqual(['glare', 'after'])
    expect(await alice.messages()).toEqual(['glare', 'after'])
  })
})
