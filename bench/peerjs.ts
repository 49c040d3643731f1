// Measures how long a new peer takes to reach another, compared with PeerJS. Two pages run in one Chromium, and one of them is already
// connected. The PeerJS page calls `connect()` only after the `open` event of `new Peer()`, because earlier calls are lost. PeerServer runs
// on this machine. Neither side has ICE servers.

import { fork } from 'node:child_process'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { root } from '../scripts/paths.ts'
import { TestBrowser } from '../test/support/browser.ts'
import { type Benchmark, inTurns, row, type Side } from './benchmark.ts'
import { delayProxy } from './delay-proxy.ts'
import { serve } from './server.ts'

declare global {
  var Peer: typeof import('peerjs').Peer
  /** The absolute time at which each message arrived. It is set only in the host's page. */
  var receivedAtMs: Promise<readonly number[]>
}

/** Durations measured from the guest's first call, which is `connect()` for Waypost and `new Peer()` for PeerJS. */
interface Times {
  /** Time from calling `join()` on a connected client until its first message arrives. PeerJS has no such step. */
  readonly joinedMs: number
  /** Time until the guest's first message reaches the host. */
  readonly receivedMs: number
  /** Time until the first message arrives, for a returning visitor with a persistent identity. */
  readonly returningMs: number
  /** Time until a direct connection is open. */
  readonly openMs: number
}

const VISITORS_PER_ROUND = 3
/** The simulated round-trip time to the servers. There is no delay between the pages. */
const FAR_ROUND_TRIP_MS = 40
const SCRIPT = join(root, 'node_modules', 'peerjs', 'dist', 'peerjs.min.js')

async function ours(host: Page, guest: Page, port: number, room: string): Promise<Times> {
  const where = [`http://127.0.0.1:${port}`, room] as const
  await host.evaluate(async ([url, name]) => {
    const waypost = await sdk.connect(url)
    // The host receives one message in each room: from a client that has just connected, from a client that connected earlier, and from a
    // client with a persistent identity.
    const rooms = await Promise.all(
      [name, `${name} later`, `${name} returning`].map((each) => waypost.join(each)),
    )
    globalThis.receivedAtMs = new Promise((resolve) => {
      const times: number[] = []
      for (const room of rooms)
        room.channel('chat').on('message', () => {
          times.push(performance.timeOrigin + performance.now())
          if (times.length === rooms.length) resolve(times)
        })
    })
  }, where)
  const times = await guest.evaluate(async ([url, name]) => {
    const now = () => performance.timeOrigin + performance.now()
    const startedAtMs = now()
    const waypost = await sdk.connect(url)
    const open = new Promise<number>((resolve) => {
      waypost.on('status', ({ links }) => {
        if (links.some(({ via }) => via === 'direct')) resolve(now() - startedAtMs)
      })
    })
    const say = async (of: typeof waypost, name: string) => {
      const room = await of.join(name)
      if (room.peers.length === 0) throw new Error('the host is not in the room')
      await room.channel('chat').send('hello')
    }
    await say(waypost, name)
    const openMs = await open
    // This client is connected and has its pass, because it joined another room before.
    const settled = await sdk.connect(url)
    await settled.join(`${name} before`)
    const joinAtMs = now()
    await say(settled, `${name} later`)
    const before = await sdk.connect(url, { identity: 'guest' })
    await before.join(`${name} before`)
    await before.close()
    const returnedAtMs = now()
    await say(await sdk.connect(url, { identity: 'guest' }), `${name} returning`)
    return { startedAtMs, joinAtMs, returnedAtMs, openMs }
  }, where)
  const [first = 0, second = 0, third = 0] = await host.evaluate(() => receivedAtMs)
  return {
    receivedMs: first - times.startedAtMs,
    joinedMs: second - times.joinAtMs,
    returningMs: third - times.returnedAtMs,
    openMs: times.openMs,
  }
}

async function theirs(host: Page, guest: Page, port: number, name: string): Promise<Times> {
  const where = [port, name] as const
  for (const page of [host, guest]) await page.addScriptTag({ path: SCRIPT })
  await host.evaluate(async ([port, name]) => {
    const options = { host: '127.0.0.1', port, path: '/', secure: false, config: { iceServers: [] } }
    const peer = new Peer(name, options)
    globalThis.receivedAtMs = new Promise((resolve) => {
      peer.on('connection', (connection) => {
        connection.on('data', () => resolve([performance.timeOrigin + performance.now()]))
      })
    })
    await new Promise((resolve) => peer.on('open', resolve))
  }, where)
  const { startedAtMs, openMs } = await guest.evaluate(async ([port, name]) => {
    const options = { host: '127.0.0.1', port, path: '/', secure: false, config: { iceServers: [] } }
    const startedMs = performance.now()
    const peer = new Peer(options)
    await new Promise((resolve) => peer.on('open', resolve))
    const connection = peer.connect(name)
    await new Promise<void>((resolve) => connection.on('open', resolve))
    const openMs = performance.now() - startedMs
    connection.send('hello')
    return { startedAtMs: performance.timeOrigin + startedMs, openMs }
  }, where)
  const [first = 0] = await host.evaluate(() => receivedAtMs)
  return { joinedMs: 0, returningMs: 0, openMs, receivedMs: first - startedAtMs }
}

async function withPeerServer<Result>(work: (port: number) => Promise<Result>): Promise<Result> {
  const child = fork(join(root, 'bench', 'peerjs', 'server.ts'))
  const gone = new Promise((resolve) => child.once('exit', resolve))
  try {
    const port = await new Promise<number>((resolve, reject) => {
      child.once('message', (port) => resolve(Number(port)))
      child.once('exit', () => reject(new Error('PeerServer ended while starting')))
    })
    return await work(port)
  } finally {
    child.kill()
    await gone
  }
}

async function measure(port: number, peerPort: number, visitors: number): Promise<Record<Side, Times[]>> {
  const browser = await TestBrowser.launch({ asPublished: true })
  try {
    return await inTurns(visitors, async (side, index) => {
      const [host, guest] = await Promise.all([browser.page(), browser.page()])
      const name = `visitor-${index}`
      const times = await (side === 'ours'
        ? ours(host, guest, port, name)
        : theirs(host, guest, peerPort, name))
      await Promise.all([host.context().close(), guest.context().close()])
      return times
    })
  } finally {
    await browser.close()
  }
}

/** Repeats the measurement with added latency to the servers. */
async function measureFar(port: number, peerPort: number, visitors: number): Promise<Record<Side, Times[]>> {
  const proxies = await Promise.all([port, peerPort].map((each) => delayProxy(each, FAR_ROUND_TRIP_MS)))
  try {
    const [ours, theirs] = proxies.map((proxy) => proxy.port) as [number, number]
    return await measure(ours, theirs, visitors)
  } finally {
    for (const proxy of proxies) proxy.close()
  }
}

export const besidePeerjs: Benchmark = {
  name: 'peerjs',
  run: async ({ rounds }) => {
    const server = await serve('ours')
    try {
      const [near, far] = await withPeerServer(async (peerPort) => [
        await measure(server.port, peerPort, rounds * VISITORS_PER_ROUND),
        await measureFar(server.port, peerPort, rounds * VISITORS_PER_ROUND),
      ])
      type Pick = (times: Times) => number
      const beside = ({ ours, bare }: Record<Side, Times[]>, pick: Pick, theirs: Pick) => ({
        ours: ours.map(pick),
        bare: bare.map(theirs),
      })
      const open: Pick = ({ openMs }) => openMs
      const received: Pick = ({ receivedMs }) => receivedMs
      const joined: Pick = ({ joinedMs }) => joinedMs
      const returning: Pick = ({ returningMs }) => returningMs
      return [
        row('peerjs/first-byte', 'ms', beside(near, received, open), 1),
        row('peerjs/first-byte-from-join', 'ms', beside(near, joined, open), 0.5),
        row('peerjs/first-byte-persistent-identity', 'ms', beside(near, returning, open), 1),
        row('peerjs/first-byte-of-both', 'ms', beside(near, received, received)),
        row('peerjs/open-channel', 'ms', beside(near, open, open)),
        row('peerjs/far/first-byte', 'ms', beside(far, received, open), 0.75),
        row('peerjs/far/first-byte-from-join', 'ms', beside(far, joined, open), 0.5),
        row('peerjs/far/first-byte-persistent-identity', 'ms', beside(far, returning, open), 1),
        row('peerjs/far/open-channel', 'ms', beside(far, open, open)),
      ]
    } finally {
      await server.stop()
    }
  },
}
