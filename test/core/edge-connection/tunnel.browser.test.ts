// Tests clients behind a proxy that refuses all WebSocket upgrades, so that their sockets are
// tunnelled over HTTP.

import { afterAll, afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { HttpOnlyProxy } from '../../support/network/http-only-proxy.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser
let proxy: HttpOnlyProxy

beforeAll(async () => {
  const vars = { ROOM_PEERS_MAX: 2, ICE_SERVERS: '[]' }
  ;[edge, browser] = await Promise.all([LocalEdge.start({ vars }), TestBrowser.launch()])
})
beforeEach(async () => {
  proxy = await HttpOnlyProxy.before(edge.port)
})
afterEach(() => proxy.close())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Returns two clients in the same room. One is behind the proxy, and the other reaches the edge
 * directly.
 */
async function openInsideAndOutside() {
  const name = newRoom()
  const [inside, outside] = [await openClient(proxy.url), await openClient(edge.url)]
  const rooms = await Promise.all([inside.room(name).ready, outside.room(name).ready])
  await expect.poll(() => rooms.map(({ peers }) => peers.length)).toEqual([1, 1])

  return { name, inside, outside, rooms }
}

it('two pages behind a proxy can chat through the tunnel and connect directly, and one notices when the other crashes', async () => {
  const [alice, bob] = await openPair(browser, proxy.url)
  await alice.sends('hello')
  await bob.receives('hello')
  await areLinked(alice, bob, 'direct')
  expect(await bob.sends('direct', { to: alice })).toBe('direct')
  expect(await alice.page.evaluate(() => tab.waypost.status())).toMatchObject({
    online: true,
    transport: 'http',
  })
  await bob.dies()

  // The crash must be noticed before the room's presence timeout.
  await expect.poll(() => alice.page.evaluate(() => tab.room.peers[0]?.state)).toBe('reconnecting')
  await browser.closePages()
})

it('a page that uses the tunnel leaves its room at once when it navigates away', async () => {
  const [alice, bob] = await openPair(browser, proxy.url, { relayOnly: true })
  await bob.sends('hello', { to: alice })
  await bob.page.goto('about:blank')
  await expect.poll(() => alice.events()).toEqual([`join ${bob.id}`, `leave ${bob.id}`])
  await browser.closePages()
})

it('the tunnel carries large messages in both directions, and loses none if the proxy cuts the connection', async () => {
  const { inside, outside, rooms } = await openInsideAndOutside()
  expect([inside.status().transport, outside.status().transport]).toEqual(['http', 'websocket'])
  const messages = [new Uint8Array(600_000).map((_, i) => i * 7), 'größer', ...Array(20).keys()]
  const heard = rooms.map((room) => {
    const all: unknown[] = []
    room.channel('chat').on('message', (message) => void (all.push(message) === 2 && proxy.cut()))
    return all
  })

  await Promise.all(
    rooms.flatMap((room) => messages.map((message) => room.channel('chat').send(message))),
  )
  await expect
    .poll(() => heard.map(({ length }) => length))
    .toEqual([messages.length, messages.length])

  for (const [large, ...others] of heard) {
    expect(Buffer.compare(large as Uint8Array, messages[0] as Uint8Array)).toBe(0)
    expect(others).toEqual(messages.slice(1))
  }
})

it('a room’s refusal reaches the application through the tunnel', async () => {
  const { name } = await openInsideAndOutside()
  const latecomer = (await openClient(proxy.url)).room(name, { timeoutMs: 10_000 })

  expect(await codeOf(latecomer.ready)).toBe('room-full')
})

it('a page keeps eight rooms connected over HTTP/1.1, and leaves them all when it navigates away', async () => {
  const names = Array.from({ length: 8 }, () => newRoom())
  const outside = await openClient(edge.url)
  const rooms = await Promise.all(names.map((name) => outside.room(name).ready))
  for (const room of rooms) {
    room.channel('chat').on('message', () => {})
  }

  const alice = await PageClient.open(browser)
  await alice.joins(proxy.url, newRoom(), { relayOnly: true })
  const states = await alice.page.evaluate(async (names) => {
    const joined = await Promise.all(names.map((name) => tab.waypost.room(name).ready))
    await Promise.all(joined.map((room) => room.channel('chat').send('hello')))
    return joined.map(({ state }) => state)
  }, names)

  expect(states).toEqual(names.map(() => 'online'))

  await expect.poll(() => rooms.flatMap(({ peers }) => peers).length).toBe(8)
  await alice.page.goto('about:blank')
  await expect.poll(() => rooms.flatMap(({ peers }) => peers).length).toBe(0)
  await browser.closePages()
})

it('the client leaves a working tunnel once WebSockets get through, without a loss or a leave', async () => {
  const { inside, rooms } = await openInsideAndOutside()
  const disturbed = vi.fn()
  const heard = rooms.map((room) => {
    const all: unknown[] = []
    room.on('leave', disturbed)
    room.on('missed', disturbed)
    room.channel('chat').on('message', (message) => void all.push(message))

    return all
  })

  let hasReconnected = false
  rooms[0].on('state', (state) => {
    hasReconnected = state === 'online'
  })

  proxy.upgrades = 'allows'
  const sent: number[] = []
  while (!hasReconnected && sent.length < 1_000) {
    await Promise.all(rooms.map((room) => room.channel('chat').send(sent.length)))
    sent.push(sent.length)
  }

  expect(inside.status()).toMatchObject({ online: true, transport: 'websocket' })
  await expect.poll(() => heard).toEqual([sent, sent])
  expect(disturbed).not.toHaveBeenCalled()
})

it('the client uses the tunnel instead of failing over to another edge if the proxy never answers WebSocket upgrades', async () => {
  proxy.upgrades = 'ignores'
  const waypost = await openClient([proxy.url, edge.url])
  await waypost.room(newRoom()).ready
  expect(waypost.status()).toMatchObject({ edge: `${proxy.url}/`, transport: 'http' })
})

it('a restart of the edge does not make the client switch to the tunnel', async () => {
  const waypost = await openClient(edge.url)
  const room = await waypost.room(newRoom()).ready
  await edge.kill()
  await expect.poll(() => room.state).toBe('offline')
  expect(await codeOf(waypost.room(newRoom(), { timeoutMs: 1_000 }).ready)).toBe('edge-unreachable')
  await edge.up()
  await expect.poll(() => room.state).toBe('online')
  expect(waypost.status().transport).toBe('websocket')
})
