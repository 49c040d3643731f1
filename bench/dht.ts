// Measures what it costs a new visitor to read a record of 1 kB from the DHT: with a client, with
// the mesh too, and without a client. The competitors are js-libp2p's kad-dht and a bare Durable
// Object. It also compares the edge's CPU time with that object's.

import { openDht } from '../client/dht.ts'
import {
  BARE,
  type Benchmark,
  inTurns,
  progress,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { type NewPage, openBrowser } from './browser.ts'
import { deployedWorker } from './deployed-edge.ts'
import { createFront } from './front.ts'
import { BROADBAND } from './internet.ts'
import { Network } from './network.ts'
import { RECORD_BYTES } from './pages/record.ts'
import type {} from './pages/record-waypost.ts'
import { cpuCost } from './process-cost.ts'
import { bundle, startWorkerd } from './server.ts'
import { buildPages, loadedBytes } from './site.ts'
import { openStage } from './stage.ts'
import { Visitor } from './visitors.ts'

const KAD = 'kad-dht'
/**
 * The size of our mesh, and of kad-dht's network. Thirty nodes of kad-dht kept a core busy, which
 * delayed all contestants.
 */
const NODES = 12
const READ_MS_MAX = 60_000
/** A visitor's scripts and connections are counted this long after its first read. */
const COUNTED_AFTER_MS = 5_000

interface Store {
  /** Resolves to the record's key. */
  put(value: Uint8Array<ArrayBuffer>): Promise<string>
  get(key: string): Promise<Uint8Array>
}

const createValue = () => crypto.getRandomValues(new Uint8Array(RECORD_BYTES))

async function openOurStore(stack: AsyncDisposableStack, port: number): Promise<Store> {
  const visitor = new Visitor()
  const dht = await openDht(stack.use(await visitor.connect(port)), { mesh: false }).ready

  return {
    put: (value) => visitor.does(() => dht.put(value)),
    get: (cid) => visitor.does(() => dht.get(cid)),
  }
}

async function startBareStore(stack: AsyncDisposableStack) {
  const script = await bundle({ entryPoints: ['bench/bare/records.ts'] })
  const classes = { RECORDS: 'BareRecords' }
  const { port, pid } = stack.use(await startWorkerd({ script, classes, settings: {} }))

  async function request(key: string, init?: RequestInit) {
    const response = await fetch(`http://127.0.0.1:${port}/records/${key}`, init)
    if (!response.ok) {
      throw new Error(`the bare object answered with status ${response.status}`)
    }

    return response.bytes()
  }

  async function put(body: Uint8Array<ArrayBuffer>) {
    const key = crypto.randomUUID()
    await request(key, { method: 'PUT', body })
    return key
  }

  return { port, pid, put, get: request }
}

// ---- a new visitor ------------------------------------------------------------------------------

interface Contestant extends Pick<Store, 'put'> {
  urlOf(key: string): string
}

const WAYS = [
  { way: 'client', title: 'With a client', goals: { scripts: 73, connections: 0 } },
  { way: 'reader', title: 'Without a client', goals: { scripts: 25, connections: 0 } },
  { way: 'mesh', title: 'With the mesh', goals: {} },
] as const

const METRICS = [
  { metric: 'scripts', label: 'scripts', unit: 'kB', others: [KAD, BARE] },
  { metric: 'first', label: 'the first read', unit: 'ms', others: [KAD, BARE] },
  { metric: 'later', label: 'a later read', unit: 'ms', others: [KAD, BARE] },
  { metric: 'connections', label: 'sockets and peer connections', unit: '', others: [KAD] },
] as const

declare global {
  var connectionCount: number
}

/** Runs in a page before its scripts. */
function countConnections(): void {
  globalThis.connectionCount = 0
  const counting = {
    construct(target: new (...args: never[]) => object, args: unknown[]) {
      globalThis.connectionCount++
      return Reflect.construct(target, args)
    },
  }

  globalThis.WebSocket = new Proxy<typeof WebSocket>(WebSocket, counting)
  globalThis.RTCPeerConnection = new Proxy<typeof RTCPeerConnection>(RTCPeerConnection, counting)
}

/** Nobody has read either record before, so no cache has them. */
async function measureVisit(newPage: NewPage, { put, urlOf }: Contestant) {
  const [firstKey, laterKey] = [await put(createValue()), await put(createValue())]
  await using page = await newPage()
  await page.addInitScript(countConnections)

  await page.goto(urlOf(firstKey))
  const first = await page.evaluate(() => firstRead)

  await sleep(COUNTED_AFTER_MS)
  const scripts = (await loadedBytes(page)) / 1_000
  const connections = await page.evaluate(() => connectionCount)

  return {
    first,
    scripts,
    connections,
    later: await page.evaluate((key) => timeRead(key), laterKey),
  }
}

async function startMesh(newPage: NewPage, url: string): Promise<void> {
  const page = await newPage()
  await page.goto(url)

  for (let count = 1; count <= NODES; count++) {
    progress.show(`starting node ${count} of the mesh`)
    await page.evaluate(() => addMeshNode())
  }
}

async function openContestants(stack: AsyncDisposableStack) {
  // kad-dht's nodes are behind proxies on the loopback interface, so all servers are.
  const stage = await openStage(stack, 'record', [WAYPOST], { ...BROADBAND, isLoopback: true })
  await buildPages(['record-reader', 'record-bare', 'record-kad'])
  const pageUrl = (page: string, query: Record<string, string>) =>
    stage.urlOf(WAYPOST, 'guest', query).replace('record-waypost', `record-${page}`)

  const bare = await startBareStore(stack)
  const { guest: bareHost } = await stage.internet.expose(await createFront(stack, bare.port))

  progress.show('starting kad-dht')
  const network = stack.use(new Network({ roundTripMs: BROADBAND.roundTripMs }))
  const { startKadNetwork } = await import(import.meta.resolve('./competitors/kad-network.ts'))
  const kad = await startKadNetwork(stack, NODES, (port: number) => network.route(port))

  const { put } = await openOurStore(stack, stage.ports[WAYPOST])
  const hostUrl = stage.urlOf(WAYPOST, 'host', { key: await put(createValue()) })
  await startMesh(await openBrowser(stack), hostUrl)

  return {
    client: { put, urlOf: (key) => pageUrl('waypost', { key }) },
    reader: { put, urlOf: (key) => pageUrl('reader', { key }) },
    mesh: { put, urlOf: (key) => pageUrl('waypost', { key, mesh: '' }) },
    [KAD]: { put: kad.put, urlOf: (key) => pageUrl('kad', { key, bootstrap: kad.pickAddress() }) },
    [BARE]: { put: bare.put, urlOf: (key) => `https://${bareHost}/record-bare/?key=${key}` },
  } satisfies Record<string, Contestant>
}

export const dhtVisit: Benchmark = {
  name: 'dht/visit',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const contestants = await openContestants(stack)
    const newPage = await openBrowser(stack)

    const names = [BARE, KAD, ...WAYS.map(({ way }) => way)] as const
    const visits = await inTurns(names, rounds, (name) =>
      within(READ_MS_MAX, `reading with ${name}`, measureVisit(newPage, contestants[name])),
    )

    if (visits.mesh.some(({ connections }) => connections < 2)) {
      throw new Error('a visitor with the mesh has not connected to any peer')
    }

    return WAYS.flatMap(({ way, title, goals }) =>
      METRICS.map(({ metric, label, unit, others }): Row => {
        const theirs = Object.fromEntries(others.map((name) => [name, visits[name]]))
        const max = (goals as Record<string, number>)[metric]

        return {
          name: `dht/visit/${way}/${metric}`,
          title: `${title}: ${label}`,
          unit,
          samples: samplesOf({ [WAYPOST]: visits[way], ...theirs }, (visit) => visit[metric]),
          goals: max === undefined ? [] : [{ max }],
        }
      }),
    )
  },
}

// ---- the edge -----------------------------------------------------------------------------------

/** All runs together stay within the daily allowance of one address. */
const RECORDS_PER_RUN = 100

async function measureCpu(store: Store & { readonly pid: number }) {
  const keys: string[] = []
  const putMs = await cpuCost(store.pid, async () => {
    while (keys.length < RECORDS_PER_RUN) {
      keys.push(await store.put(createValue()))
    }
  })

  const getMs = await cpuCost(store.pid, async () => {
    for (const key of keys) {
      await store.get(key)
    }
  })

  return { put: putMs / RECORDS_PER_RUN, get: getMs / RECORDS_PER_RUN }
}

export const dhtEdge: Benchmark = {
  name: 'dht/edge',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const { port, pid } = stack.use(await startWorkerd(await deployedWorker()))
    const stores = {
      [WAYPOST]: { pid, ...(await openOurStore(stack, port)) },
      [BARE]: await startBareStore(stack),
    }

    progress.show('warming up')
    await Promise.all(Object.values(stores).map(measureCpu))
    const costs = await inTurns([WAYPOST, BARE], rounds, (name) => measureCpu(stores[name]))

    return (['put', 'get'] as const).map((call) => ({
      name: `dht/edge/${call}`,
      title: `The edge, for one \`${call}\``,
      unit: 'CPU ms',
      samples: samplesOf(costs, (cost) => cost[call]),
      goals: [],
    }))
  },
}
