// Compares the same small chat written with Waypost, PeerJS, Trystero and PartyKit (see pages/). A
// host is already in a room, and a new visitor with an empty cache joins it. Each library talks to
// its own server, and all servers are equally far away.

import type { Page } from 'playwright-core'
import { installFolder } from '../scripts/install-folder.ts'
import { PEER_SERVER } from '../test/compat/peerjs/library.ts'
import { TRACKER_SERVER, WEBTORRENT_FOLDER } from '../test/compat/tracker/library.ts'
import { startOriginal } from '../test/support/compat/wire.ts'
import {
  type Benchmark,
  byName,
  inTurns,
  median,
  progress,
  QUICK,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { openBrowser } from './browser.ts'
import { startEdgeForPages } from './deployed-edge.ts'
import { type Conditions, Network } from './network.ts'
import type {} from './pages/chat.ts'
import { bundle, startWorkerd } from './server.ts'
import { type Site, serveSite } from './site.ts'

const LIBRARIES = [WAYPOST, 'PeerJS', 'Trystero', 'PartyKit'] as const
type Library = (typeof LIBRARIES)[number]

const LOOPBACK = { roundTripMs: 0 }
/** Lighthouse's "Slow 4G". */
const SLOW_4G = {
  roundTripMs: 150,
  downBytesPerSecond: 1_600_000 / 8,
  upBytesPerSecond: 750_000 / 8,
}
const PHONE_CPU_SLOWDOWN = 6
/** A single visit without network delay is too noisy, so such a run is the median of this many. */
const LOOPBACK_VISITS_PER_RUN = 3
const VISIT_MS_MAX = 60_000
const SCRIPT_COUNTED_MS = 10_000

const pageOf = (library: Library) => `chat-${library.toLowerCase()}`

async function startServer(stack: AsyncDisposableStack, library: Library): Promise<number> {
  if (library === WAYPOST) return stack.use(await startEdgeForPages()).port
  if (library === 'PartyKit') {
    const script = await bundle({ entryPoints: ['bench/bare/partyserver.ts'], minify: true })
    return stack.use(await startWorkerd({ script, classes: { Chat: 'Chat' }, settings: {} })).port
  }
  installFolder(library === 'PeerJS' ? 'bench/competitors' : WEBTORRENT_FOLDER)
  const server = await startOriginal(library === 'PeerJS' ? PEER_SERVER : TRACKER_SERVER)
  stack.defer(() => void server.process.kill())
  return server.port
}

interface Stage {
  readonly site: Site
  /**
   * Opens a guest's page in a new room with the host. The host leaves when that page closes.
   * `prepare` runs before the page loads.
   */
  visit(library: Library, prepare?: (guest: Page) => Promise<unknown>): Promise<Page>
}

/**
 * Starts the servers and the hosts. One visit to each warms them up, as earlier visitors would
 * have.
 */
async function openStage(
  stack: AsyncDisposableStack,
  guests: Conditions,
  hosts = guests,
): Promise<Stage> {
  const site = stack.use(await serveSite(LIBRARIES.map(pageOf)))
  const ports = await byName(LIBRARIES, (library) => startServer(stack, library))
  progress.show('warming up')
  const [guestNetwork, hostNetwork] = [
    stack.use(new Network(guests)),
    stack.use(new Network(hosts)),
  ]
  const sitePort = await guestNetwork.route(site.port, { multiplexed: true })
  const newPage = await openBrowser(stack)
  const parties = await byName(LIBRARIES, async (library) => {
    const host = await newPage()
    await host.goto(`http://127.0.0.1:${site.port}/${pageOf(library)}/`)
    const port = ports[library]
    return {
      host,
      hostPort: await hostNetwork.route(port),
      guestPort: await guestNetwork.route(port),
    }
  })
  const visit: Stage['visit'] = async (library, prepare) => {
    const { host, hostPort, guestPort } = parties[library]
    const room = crypto.randomUUID()
    const hosting = host.evaluate(([port, room]) => hostRoom(port, room), [
      `${hostPort}`,
      room,
    ] as const)
    const [guest] = await Promise.all([
      newPage(),
      within(VISIT_MS_MAX, `hosting with ${library}`, hosting),
    ])
    // This call fails if the whole browser is closing, and then there is nothing to leave.
    guest.once('close', () => host.evaluate((room) => leaveRoom(room), room).catch(() => {}))
    await prepare?.(guest)
    await guest.goto(
      `http://127.0.0.1:${sitePort}/${pageOf(library)}/?port=${guestPort}&room=${room}`,
    )
    return guest
  }
  await byName(LIBRARIES, async (library) => {
    const guest = await visit(library)
    await timesOf(library, guest)
    await guest.close()
  })
  return { site, visit }
}

/**
 * Waits for the guest's first answer and for its direct connection. The times count from the start
 * of the navigation.
 */
function timesOf(library: Library, guest: Page) {
  const times = guest.evaluate(
    async (connectsDirectly) => ({
      startedAtMs: visit.startedAtMs,
      answeredAtMs: await visit.answered,
      directAtMs: connectsDirectly ? await visit.direct : undefined,
    }),
    library !== 'PartyKit',
  )
  return within(VISIT_MS_MAX, `a visit with ${library}`, times)
}

function connecting(name: string, where: string, roundTripMs: number, ratioMax: number): Benchmark {
  return {
    name,
    async run(effort) {
      await using stack = new AsyncDisposableStack()
      const stage = await openStage(stack, { roundTripMs })
      const visits = effort === QUICK || roundTripMs > 0 ? 1 : LOOPBACK_VISITS_PER_RUN
      const results = await inTurns(LIBRARIES, effort.rounds, async (library) => {
        const [direct, answer]: [number[], number[]] = [[], []]
        while (answer.length < visits) {
          const guest = await stage.visit(library)
          const { startedAtMs, answeredAtMs, directAtMs } = await timesOf(library, guest)
          answer.push(answeredAtMs - startedAtMs)
          if (directAtMs !== undefined) direct.push(directAtMs - startedAtMs)
          await guest.close()
        }
        return {
          answerMs: median(answer),
          directMs: direct.length > 0 ? median(direct) : undefined,
        }
      })
      return [
        {
          name: `${name}/direct`,
          title: `Direct connection open, ${where}`,
          unit: 'ms',
          samples: samplesOf(results, ({ directMs }) => directMs),
          goals: [{ max: ratioMax, relativeTo: 'PeerJS' }],
        },
        {
          name: `${name}/answer`,
          title: `First message answered, ${where}`,
          unit: 'ms',
          samples: samplesOf(results, ({ answerMs }) => answerMs),
          goals: [],
        },
      ]
    },
  }
}

/**
 * Runs in the page before its scripts. It removes ML-KEM, ML-DSA and ChaCha20-Poly1305, which the
 * WebCrypto of most phones lacks.
 */
function removeModernAlgorithms(): void {
  const prototype = SubtleCrypto.prototype as unknown as Record<
    string,
    (...args: unknown[]) => unknown
  >
  const { importKey } = prototype
  prototype.importKey = function (format, ...rest) {
    if (String(format).startsWith('raw-'))
      return Promise.reject(new TypeError(`unknown format ${format}`))
    return importKey!.call(this, format, ...rest)
  }
  for (const name of [
    'encapsulateBits',
    'encapsulateKey',
    'decapsulateBits',
    'decapsulateKey',
    'getPublicKey',
  ])
    delete prototype[name]
  Reflect.deleteProperty(SubtleCrypto, 'supports')
}

async function makeSlowPhone(page: Page): Promise<void> {
  await page.addInitScript(removeModernAlgorithms)
  const session = await page.context().newCDPSession(page)
  await session.send('Emulation.setCPUThrottlingRate', { rate: PHONE_CPU_SLOWDOWN })
  await session.send('Network.enable')
  // TCP already goes through our proxies, so the first rule exempts it. The rule without a pattern
  // catches WebRTC, and delays each direction.
  await session.send('Network.emulateNetworkConditionsByRule', {
    offline: false,
    matchedNetworkConditions: [
      { urlPattern: '*://127.0.0.1:*/*', latency: 0, downloadThroughput: -1, uploadThroughput: -1 },
      {
        urlPattern: '',
        latency: SLOW_4G.roundTripMs / 2,
        downloadThroughput: SLOW_4G.downBytesPerSecond,
        uploadThroughput: SLOW_4G.upBytesPerSecond,
      },
    ],
  })
}

export const slowPhone: Benchmark = {
  name: 'phone',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const stage = await openStage(stack, SLOW_4G, LOOPBACK)
    const samples = await inTurns(LIBRARIES, rounds, async (library) => {
      await using guest = await stage.visit(library, makeSlowPhone)
      const times = guest.evaluate(async () => [await visit.answered, await visit.ping()] as const)
      const [answeredAtMs, roundTripMs] = await within(
        VISIT_MS_MAX,
        `a visit with ${library}`,
        times,
      )
      // The comparison would be unfair if Chromium let WebRTC bypass the slow network.
      if (roundTripMs < 0.9 * SLOW_4G.roundTripMs)
        throw new Error(
          `${library} was not throttled: its round trip took ${roundTripMs.toFixed(0)} ms`,
        )
      return answeredAtMs
    })
    const goals = [
      { max: 1_930 },
      { max: 1, relativeTo: 'PeerJS' },
      { max: 1, relativeTo: 'Trystero' },
    ]
    return [
      {
        name: 'phone/answer',
        title: 'Page load to first answer on a slow phone',
        unit: 'ms',
        samples,
        goals,
      },
    ]
  },
}

/** Returns the gzipped kilobytes of the scripts that the page had loaded by the given time. */
async function scriptKilobytes(site: Site, page: Page, untilMs: number): Promise<number> {
  const urls = await page.evaluate((untilMs) => {
    const entries = performance.getEntriesByType('resource') as PerformanceResourceTiming[]
    return entries.filter(({ responseEnd }) => responseEnd <= untilMs).map(({ name }) => name)
  }, untilMs)
  return (
    [...new Set(urls)].reduce((sum, url) => sum + site.gzipBytesOf(new URL(url).pathname), 0) /
    1_000
  )
}

function scriptSize(name: string, hasModernCrypto: boolean): Benchmark {
  const prepare = async (page: Page) =>
    hasModernCrypto || page.addInitScript(removeModernAlgorithms)
  const where = hasModernCrypto ? '' : ', with JavaScript crypto'
  return {
    name,
    async run({ rounds }): Promise<Row[]> {
      await using stack = new AsyncDisposableStack()
      const stage = await openStage(stack, LOOPBACK)
      const visits = await inTurns(LIBRARIES, rounds, async (library) => {
        const guest = await stage.visit(library, prepare)
        const { answeredAtMs } = await timesOf(library, guest)
        return { guest, first: await scriptKilobytes(stage.site, guest, answeredAtMs), all: 0 }
      })
      progress.show('waiting for scripts that load later')
      await sleep(SCRIPT_COUNTED_MS)
      for (const visit of Object.values(visits).flat())
        visit.all = await scriptKilobytes(stage.site, visit.guest, SCRIPT_COUNTED_MS)
      const row = (key: 'first' | 'all', title: string, max: number): Row => ({
        name: `${name}/${key}`,
        title: title + where,
        unit: 'kB',
        samples: samplesOf(visits, (visit) => visit[key]),
        goals: hasModernCrypto ? [{ max }] : [],
      })
      return [
        row('first', 'Script loaded by the first answer', 48),
        row('all', 'Script loaded after 10 s', 75),
      ]
    },
  }
}

export const connectNear = connecting('connect/near', 'same machine', 0, 1.5)
export const connectFar = connecting('connect/far', '40 ms to the servers', 40, 1)
export const script = scriptSize('script/native', true)
export const scriptWithFallback = scriptSize('script/fallback', false)
