// A fake edge with a network that is too large to build from real peers. It generates the peers
// from a seed, and serves the /network/ routes and the built dashboard. Use it for large graphs,
// and use a real edge for everything else.

import { createServer, type Server, type ServerResponse } from 'node:http'
import { extname } from 'node:path'
import { DASHBOARD_HEADERS } from '../../protocol/core/edge/dashboard-assets.ts'
import { dashboardFiles } from '../../scripts/build-dashboard.ts'
import { seeded } from '../support/seeded-random.ts'

const REGIONS = ['weur', 'enam', 'wnam', 'apac', 'eeur', 'sam', 'oc', 'me', 'afr', 'unknown']
const TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
}
let files: ReturnType<typeof dashboardFiles> | undefined
const ID_CHARS = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_'

export interface LargeOptions {
  readonly peers: number
  readonly rooms: number
  readonly links: number
}

export class LargeNetwork {
  readonly url: string
  readonly #server: Server
  readonly #topology: ReturnType<typeof buildTopology>
  readonly #atMs: number
  /**
   * The requests that are held while the server is paused. Undefined while it is responding
   * normally.
   */
  #waiting: ServerResponse[] | undefined

  private constructor(server: Server, url: string, options: LargeOptions) {
    this.#server = server
    this.url = url
    this.#atMs = Date.now()
    this.#topology = buildTopology(options, this.#atMs)
  }

  static async start(options: LargeOptions): Promise<LargeNetwork> {
    const server = createServer()
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))

    const address = server.address()
    if (typeof address !== 'object' || address === null) {
      throw new Error('the server is not listening on a TCP port')
    }

    const network = new LargeNetwork(server, `http://127.0.0.1:${address.port}`, options)
    server.on('request', (request, response) => network.#answer(request.url ?? '/', response))
    return network
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  /** Stops answering. Requests stay open. */
  pause(): void {
    this.#waiting = []
  }

  resume(): void {
    const waiting = this.#waiting ?? []
    this.#waiting = undefined

    for (const response of waiting) {
      response.destroy()
    }
  }

  #answer(url: string, response: ServerResponse): void {
    const { pathname } = new URL(url, this.url)
    if (!pathname.startsWith('/network/') && pathname !== '/health') {
      void serveFile(pathname, response)
      return
    }

    if (this.#waiting !== undefined) {
      this.#waiting.push(response)
      return
    }

    const bodies: Readonly<Record<string, () => unknown>> = {
      '/health': () => ({ status: 'ok', version: 'test', uptimeMs: 3_600_000, objects: {} }),
      '/network/health': () => this.#health(),
      '/network/topology': () => this.#topology,
      '/network/queue/stats': () => QUEUES,
    }

    const ofPeer = () => ({ seenAtMs: this.#atMs, blacklisted: null })
    const body = pathname.startsWith('/network/peer/') ? ofPeer : bodies[pathname]
    response.setHeader('Content-Type', 'application/json')
    response.statusCode = body === undefined ? 404 : 200
    response.end(
      JSON.stringify(body?.() ?? { error: { code: 'not-found', message: 'nothing here' } }),
    )
  }

  #health() {
    const { peers, rooms, links } = this.#topology
    const direct = links.filter(({ path }) => path === 'direct').length
    const regions: Record<string, number> = {}

    for (const { region } of peers) {
      regions[region] = (regions[region] ?? 0) + 1
    }

    return {
      network: 'default',
      atMs: this.#atMs,
      refreshMs: 15_000,
      status: 'healthy',
      reasons: [
        '99.1 % of the 41870 messages that peers reported were delivered.',
        'Links are fast: median 64 ms, p95 212 ms.',
      ],
      peers: peers.length,
      peerStatus: { healthy: peers.length, degraded: 0, unhealthy: 0, disconnected: 3, unknown: 0 },
      quietReportMs: 1_800_000,
      backlog: BACKLOG,
      consensus: { decisions: 42, meanDecisionMs: 380, participation: 0.96 },
      rooms: rooms.length,
      meshes: { groups: 0, members: 0 },
      links: { direct, relay: links.length - direct, medianRttMs: 64, p95RttMs: 212 },
      traffic: {
        windowMs: 300_000,
        messages: 48_211,
        bytes: 61_400_000,
        refused: 318,
        dropped: 121,
        successRate: 0.991,
      },
      regions,
      dht: {
        shards: 16,
        splits: 0,
        records: 1_204,
        bytes: 6_291_456,
        gets: 912,
        found: 847,
        puts: 61,
        refusals: {},
      },
      refusals: {
        'rate-limited': 214,
        'pass-expired': 61,
        'room-full': 32,
        'bad-proof-of-work': 11,
      },
      history: historyOf(this.#atMs, peers.length, rooms.length, direct, links.length - direct),
    }
  }
}

const MAIL = {
  mailboxes: 412,
  total: {
    depth: 1_207,
    bytes: 9_800_000,
    oldestAgeMs: 4 * 3_600_000,
    oldestAgeMsMax: 5 * 3_600_000,
  },
  priorities: {
    critical: { depth: 12 },
    high: { depth: 188 },
    normal: { depth: 841 },
    low: { depth: 166 },
  },
  refused: {},
}

const BACKLOG = {
  depth: 530,
  queueDepth: { critical: 0, high: 40, normal: 410, low: 80 },
  backloggedPeers: 3,
}
const QUEUES = { network: 'default', ...BACKLOG, mail: MAIL }

const MINUTE_MS = 60_000

function buildTopology(
  { peers: many, rooms: roomCount, links: linkCount }: LargeOptions,
  atMs: number,
) {
  const below = belowOf(7)
  const id = () => Array.from({ length: 43 }, () => ID_CHARS[below(ID_CHARS.length)]).join('')

  // Room sizes differ widely, as in real networks.
  const places = Array.from({ length: many }, () =>
    Math.floor(roomCount * (below(1_000) / 1_000) ** 2),
  )
  const members = Array.from({ length: roomCount }, (_, room) =>
    places.flatMap((each, at) => (each === room ? [at] : [])),
  )
  const peers = places.map((room, at) => ({
    id: id(),
    status: 'healthy',
    region: REGIONS[Math.floor(REGIONS.length * (below(1_000) / 1_000) ** 1.6)] ?? 'unknown',
    rooms: at % 23 === 0 ? [...new Set([room, below(roomCount)])] : [room],
    sinceMs: atMs - below(3_600_000),
  }))

  const rooms = members.map((within, at) => ({
    id: at,
    name:
      ROOM_NAMES[at % ROOM_NAMES.length] +
      (at < ROOM_NAMES.length ? '' : ` ${Math.floor(at / ROOM_NAMES.length) + 1}`),
    members: within.length,
    region: 'weur',
  }))

  const known = new Set<string>()
  const links: { a: number; b: number; path: 'direct' | 'relay'; rttMs: number | null }[] = []
  for (let tries = 0; links.length < linkCount && tries < linkCount * 50; tries++) {
    const a = below(many)
    const within = members[places[a] ?? 0] ?? []
    const b = within[below(within.length)] ?? a
    const pair = `${Math.min(a, b)} ${Math.max(a, b)}`
    if (a === b || known.has(pair)) {
      continue
    }

    known.add(pair)
    const isDirect = below(100) < 78
    const rttMs =
      below(20) === 0 ? null : Math.round((isDirect ? 12 : 40) + below(240) * (below(100) / 100))
    links.push({ a, b, path: isDirect ? 'direct' : 'relay', rttMs })
  }

  return { network: 'default', atMs, truncated: false, peers, rooms, links }
}

function belowOf(seed: number): (bound: number) => number {
  const draw = seeded(seed)
  return (bound) => Math.floor(draw() * bound)
}

const ROOM_NAMES = [
  'lobby',
  'support',
  'chess',
  'whiteboard',
  'field notes',
  'night shift',
  'garden',
  'radio',
  'atlas',
  'workshop',
]

function historyOf(atMs: number, peers: number, rooms: number, direct: number, relay: number) {
  const below = belowOf(11)
  return Array.from({ length: 60 }, (_, at) => {
    const wave = 0.72 + 0.2 * Math.sin(at / 10) + 0.08 * (at / 60)
    const share = wave + below(100) / 4_000
    return {
      atMs: atMs - (59 - at) * MINUTE_MS,
      peers: at === 59 ? peers : Math.round(peers * share),
      rooms: at === 59 ? rooms : Math.round(rooms * Math.min(1, share + 0.1)),
      messages: Math.round(9_600 * share + below(300)),
      bytes: Math.round(12_200_000 * share + below(400_000)),
      refused: at > 35 && at < 41 ? 160 + below(60) : 18 + below(14),
      direct: Math.round(direct * share),
      relay: Math.round(relay * share * (1.1 - below(20) / 100)),
      medianRttMs: Math.round(58 + below(12) + (at > 35 && at < 41 ? 60 : 0)),
    }
  })
}

async function serveFile(pathname: string, response: ServerResponse): Promise<void> {
  const name = pathname === '/' ? 'index.html' : pathname.slice(1)
  files ??= dashboardFiles()

  const content = (await files).get(name)

  // Use the same content security policy as a deployment, so that any forbidden script, style or
  // worker fails the test.
  for (const [header, value] of Object.entries(DASHBOARD_HEADERS)) {
    response.setHeader(header, value)
  }

  response.setHeader('Content-Type', TYPES[extname(name)] ?? 'application/octet-stream')
  response.statusCode = content === undefined ? 404 : 200
  response.end(content)
}
