// Tests two pages that can connect only through a TURN server. The server is a real coturn, and the
// edge's credentials expire during the test. Some tests do not need coturn.

import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { coturnServer } from '../../../workers/bootstrap/turn.ts'
import { newRoom } from '../../support/clients/clients.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import { slowUdp } from '../../support/network/slow-udp.ts'
import { StunServer } from '../../support/network/stun-server.ts'
import { TURN_SECRET, TurnServer } from '../../support/network/turn-server.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, PageClient } from '../../support/pages/page-client.ts'
import { needs } from '../../support/requirements.ts'
import { type EdgeVars, freePort, LocalEdge } from '../../support/servers/local-edge.ts'

const LIFETIME_MS = 6_000
/** Maximum gap in delivery while connections are replaced and the old credentials expire. */
const SILENCE_MS_MAX = 6_000

let browser: TestBrowser
let edge: LocalEdge

beforeAll(async () => {
  // Chromium is restricted to TURN relay candidates.
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ webrtcBlocked: true }),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

interface Meeting {
  readonly alice: PageClient
  readonly bob: PageClient
  /** Returns the total number of credential requests that the two pages have made. */
  readonly asked: () => number
}

/**
 * Simulates a firewall in a page. The browser still gathers its own addresses, but can reach the
 * peer only through TURN.
 */
function blockUdp(): void {
  globalThis.RTCPeerConnection = Object.getPrototypeOf(RTCPeerConnection)
  const { addIceCandidate } = RTCPeerConnection.prototype
  RTCPeerConnection.prototype.addIceCandidate = async function (
    candidate?: RTCIceCandidateInit | null,
  ) {
    if (candidate?.candidate?.includes(' typ relay')) {
      await Reflect.apply(addIceCandidate, this, [candidate])
    }
  }
}

/** If `addresses` is given, the pages connect from those IP addresses and UDP is blocked. */
async function meet(
  vars: EdgeVars,
  options: ConnectOptions = {},
  addresses: string[] = [],
): Promise<Meeting> {
  await edge.restart({ ICE_SERVERS: '[]', ...vars })
  const room = newRoom()
  const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])

  for (const [at, address] of addresses.entries()) {
    const peer = at === 0 ? alice : bob
    await peer.isAt(address)
    await peer.page.evaluate(blockUdp)
  }

  let asked = 0
  for (const { page } of [alice, bob]) {
    page.on('request', (request) => {
      if (request.method() === 'GET' && new URL(request.url()).pathname === '/v1/turn') {
        asked++
      }
    })
  }

  await alice.joins(edge.url, room, options)
  await bob.joins(edge.url, room, options)
  return { alice, bob, asked: () => asked }
}

/**
 * Makes Alice send numbers on a stream. Bob records them, along with the longest delay between two
 * chunks.
 */
async function countOnStream(alice: PageClient, bob: PageClient): Promise<void> {
  await bob.page.evaluate(() => {
    const got = { numbers: [] as number[], silenceMs: 0, ended: false }
    Object.assign(globalThis, { got })
    tab.room.channel('counting').on('stream', async ({ readable }) => {
      let atMs = performance.now()
      for await (const chunk of readable as unknown as AsyncIterable<Uint8Array<ArrayBuffer>>) {
        got.silenceMs = Math.max(got.silenceMs, performance.now() - atMs)
        atMs = performance.now()
        const view = new DataView(chunk.buffer, chunk.byteOffset, chunk.byteLength)
        for (let at = 0; at < view.byteLength; at += 4) {
          got.numbers.push(view.getUint32(at))
        }
      }

      got.ended = true
    })
  })

  await alice.page.evaluate(async (to) => {
    const stream = await tab.room.channel('counting').open({ to })
    const writer = stream.writable.getWriter()
    const counting = { on: true, count: 0, over: Promise.resolve() }
    Object.assign(globalThis, { counting })
    counting.over = (async () => {
      while (counting.on) {
        const chunk = new Uint8Array(4)
        new DataView(chunk.buffer).setUint32(0, counting.count++)
        await writer.write(chunk)
        await new Promise((resolve) => setTimeout(resolve, 20))
      }

      await writer.close()
    })()
  }, bob.id)
}

async function endCounting(alice: PageClient, bob: PageClient) {
  const count = await alice.page.evaluate(async () => {
    const { counting } = globalThis as unknown as {
      counting: { on: boolean; count: number; over: Promise<void> }
    }
    counting.on = false
    await counting.over

    return counting.count
  })

  await bob.page.waitForFunction(
    () => (globalThis as unknown as { got: { ended: boolean } }).got.ended,
  )
  const got = await bob.page.evaluate(
    () => (globalThis as unknown as { got: { numbers: number[]; silenceMs: number } }).got,
  )

  return { count, ...got }
}

describe('with a real TURN server', needs('coturn'), () => {
  let turn: TurnServer
  const vars = () => ({ TURN_URLS: turn.url, TURN_SECRET, TEST_TURN_LIFETIME_MS: LIFETIME_MS })

  beforeAll(async () => {
    turn = await TurnServer.start()
  })
  afterAll(() => turn?.stop())
  afterEach((context) => {
    if (context.task.result?.state === 'fail') {
      process.stderr.write(turn.log.slice(-4_000))
    }
  })

  it('a stream loses nothing while the credentials expire and are renewed', async () => {
    const { alice, bob } = await meet(vars())
    await areLinked(alice, bob, 'direct')
    await countOnStream(alice, bob)
    const ended = new Set<string>()
    await expect
      .poll(
        async () => {
          for (const user of await turn.endExpired()) {
            ended.add(user)
          }

          return Math.min(
            ...(await Promise.all([alice.report(), bob.report()])).map(
              (s) => s.turn?.successes ?? 0,
            ),
          )
        },
        { timeout: 60_000, interval: 100 },
      )
      .toBeGreaterThanOrEqual(4)

    const { count, numbers, silenceMs } = await endCounting(alice, bob)
    console.log(`${count} numbers, ${ended.size} expired, silence ${Math.round(silenceMs)} ms`)
    expect(numbers).toEqual(Array.from({ length: count }, (_, n) => n))

    // The first two sets of credentials have expired at both ends.
    expect(ended.size).toBeGreaterThanOrEqual(4)

    // On a busy machine the new credentials may be late. The relay is used until then.
    await bob.reaches(alice, 'direct')
    expect(silenceMs).toBeLessThan(SILENCE_MS_MAX)
    const { turn: held } = await alice.report()
    expect(held).toMatchObject({ state: 'valid', failures: 0 })
    expect(held?.expiresInMs).toBeGreaterThan(0)
  })

  it('a client requests credentials once, and not at all if the application has its own servers', async () => {
    const first = await meet({ ...vars(), TEST_TURN_LIFETIME_MS: 600_000 })
    await areLinked(first.alice, first.bob, 'direct')
    expect(first.asked()).toBe(2)
    const expiresAtMs = Date.now() + 600_000
    const own = await coturnServer([turn.url], TURN_SECRET, new Uint8Array(32), expiresAtMs)
    const { alice, bob, asked } = await meet(vars(), { iceServers: [own as RTCIceServer] })
    await areLinked(alice, bob, 'direct')
    expect(asked()).toBe(0)
    expect((await alice.report()).turn).toBeUndefined()
  })

  it('a client uses its pass to fetch a TURN server that is listed in ICE_SERVERS, and connects through that server', async () => {
    const server = await coturnServer(
      [turn.url],
      TURN_SECRET,
      new Uint8Array(32),
      Date.now() + 600_000,
    )

    const { alice, bob, asked } = await meet({ ICE_SERVERS: JSON.stringify([server]) })
    await areLinked(alice, bob, 'direct')
    expect(asked()).toBe(2)
  })

  it('with several servers, the peers move to the one that they measure as fastest', async () => {
    // The fast server has the lowest score, so the first connection uses a slow one.
    using one = await slowUdp('127.0.0.2', turn.port, 100)
    using other = await slowUdp('127.0.0.3', turn.port, 100)
    const TURN_URLS = [`turn:${one.address}`, `turn:${other.address}`, turn.url].join()
    const TURN_REGIONS = '127.0.0.1=oc,127.0.0.2=enam,127.0.0.3=wnam'
    const { alice, bob } = await meet({ TURN_URLS, TURN_SECRET, TURN_REGIONS }, {}, [
      '203.0.113.1',
      '203.0.113.2',
    ])
    for (const peer of [alice, bob]) {
      await expect
        .poll(async () => (await peer.report()).links[0], { timeout: 30_000 })
        .toMatchObject({ via: 'direct', direct: { state: 'open', turnServer: '127.0.0.1' } })
    }

    expect(one.packets + other.packets).toBeGreaterThan(20)
    await expect
      .poll(async () => (await bob.report()).links[0]?.roundTripMs.direct, { timeout: 30_000 })
      .toBeLessThan(200)
  })

  it('the peers use the relay if the server refuses their credentials', async () => {
    const before = turn.log.length
    const { alice, bob, asked } = await meet({
      ...vars(),
      TURN_SECRET: 'not-the-one-of-the-server',
    })
    await expect
      .poll(() => turn.log.slice(before), { timeout: 20_000 })
      .toContain('Cannot find credentials of user')
    expect(await alice.sends('all the same', { to: bob })).toBe('relay')
    await bob.receives('all the same')
    expect(asked()).toBeGreaterThan(0)
    expect(await bob.sends('still', { to: alice })).toBe('relay')
  })
})

describe('without TURN', () => {
  it('a client does not request credentials', async () => {
    const { alice, bob, asked } = await meet({})
    await alice.reaches(bob, 'relay')

    // The client is opening a connection. If it needed credentials, it would have requested them.
    await expect
      .poll(async () => (await alice.report()).links[0]?.direct.state, { timeout: 30_000 })
      .toMatch(/attempting|failed/)
    await alice.sends('meanwhile', { to: bob })
    expect(asked()).toBe(0)
    expect((await alice.report()).turn).toBeUndefined()
  })

  it('if UDP is blocked, peers give up the direct attempt unless they have the same public address', async () => {
    const stun = await StunServer.start('silent')
    onTestFinished(() => stun.stop())
    const vars = { ICE_SERVERS: JSON.stringify([{ urls: stun.url }]) }
    const statusOf = ({ page }: PageClient) => page.evaluate(() => tab.waypost.status())
    const apart = await meet(vars, {}, ['203.0.113.1', '203.0.113.2'])
    for (const peer of [apart.alice, apart.bob]) {
      await expect
        .poll(() => statusOf(peer), { timeout: 12_000 })
        .toMatchObject({ nat: 'udp-blocked', links: [{ via: 'relay', notDirect: 'udp-blocked' }] })
    }

    expect(await apart.alice.sends('all the same', { to: apart.bob })).toBe('relay')
    await browser.closePages()

    const { alice, bob } = await meet(vars, {}, ['203.0.113.1', '203.0.113.1'])
    for (const peer of [alice, bob]) {
      await expect
        .poll(async () => (await statusOf(peer)).nat, { timeout: 12_000 })
        .toBe('udp-blocked')
    }

    await alice.sends('after the profiles', { to: bob })
    expect((await bob.report()).links[0]?.direct.state).toBe('attempting')
  })

  it('if the TURN service is unreachable, the client counts the failure and uses the relay meanwhile', async () => {
    const TEST_TURN_API_BASE = `http://127.0.0.1:${await freePort()}/v1`
    const { alice, bob } = await meet({
      TURN_KEY_ID: 'key',
      TURN_KEY_API_TOKEN: 'token',
      TEST_TURN_API_BASE,
      // By default, links do not use a TURN service that costs money.
      PATH_CENTS_MAX: '5',
    })

    expect(await alice.sends('meanwhile', { to: bob })).toBe('relay')
    await expect
      .poll(async () => (await alice.report()).turn?.failures, { timeout: 30_000 })
      .toBeGreaterThanOrEqual(1)
    const { turn } = await alice.report()
    expect(turn).toMatchObject({ successes: 0, expiresInMs: undefined })
    expect(await bob.sends('still', { to: alice })).toBe('relay')
  })
})
