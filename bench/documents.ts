// Compares shared documents with y-websocket's own server, Hocuspocus and a bare Durable Object. Each server is measured with a writing
// page and a reading page in the same Chromium.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import type { Plugin } from 'esbuild'
import type { Page } from 'playwright-core'
import * as Y from 'yjs'
import { writePackageScripts } from '../scripts/package-scripts.ts'
import { dist, root } from '../scripts/paths.ts'
import { TestBrowser } from '../test/support/browser.ts'
import { servePage } from '../test/support/page-server.ts'
import { seeded } from '../test/support/seeded-random.ts'
import { type Benchmark, type Row, row, sleep } from './benchmark.ts'
import { delayProxy } from './delay-proxy.ts'
import type { Actions } from './documents/page.ts'
import { size } from './documents/size.ts'
import { cpuMilliseconds } from './process-cost.ts'
import { serve } from './server.ts'

const SYNCING = ['waypost', 'y-websocket', 'hocuspocus'] as const
const ALL = [...SYNCING, 'bare'] as const
type Library = (typeof ALL)[number]

const TEXT_LENGTH = 10_000
/** Keystrokes per round: five seconds of typing, which produces one log entry. */
const KEYSTROKES = 25
const KEYSTROKE_PAUSE_MS = 200
/** Time allowed for Waypost's first background sync to finish. */
const SETTLE_MS = 4_000
const FAR_ROUND_TRIP_MS = 40
/** A round trip long enough to make computation time negligible. */
const COUNTED_ROUND_TRIP_MS = 1_000

/** Makes the page import Waypost from the built npm package, in the same way as it imports the other libraries. */
const asPublished: Plugin = {
  name: 'as-published',
  async setup(build) {
    const folder = join(dist, 'test-bundles', 'package')
    await writePackageScripts(folder)
    build.onResolve({ filter: /^\.\.\/\.\.\/client\/.*\.ts$/ }, ({ path }) => ({
      path: join(folder, path.replace('../../', '').replace(/ts$/, 'js')),
    }))
  },
}

class Tab {
  readonly page: Page
  /** Total payload size of the WebSocket frames that the page has received. */
  receivedBytes = 0

  constructor(page: Page) {
    this.page = page
    page.on('websocket', (socket) =>
      socket.on('framereceived', ({ payload }) => {
        this.receivedBytes += payload.length
      }),
    )
  }

  call<Name extends keyof Actions>(name: Name, ...args: Parameters<Actions[Name]>) {
    const script = `actions.then((all) => all.${name}(...${JSON.stringify(args)}))`
    return this.page.evaluate(script) as Promise<Awaited<ReturnType<Actions[Name]>>>
  }
}

interface Stage {
  readonly pids: Record<Library, number>
  /** Opens a writer, and a reader that has synced its text. Only the reader's connection is delayed. */
  pair(library: Library, length: number, roundTripMs?: number): Promise<{ writer: Tab; reader: Tab }>
}

async function startServer(stack: AsyncDisposableStack, library: Library) {
  if (library === 'waypost' || library === 'bare')
    return stack.adopt(await serve(library === 'bare' ? 'bare' : 'ours'), (server) => server.stop())
  const child = fork(join(root, 'bench', 'documents', 'server.ts'), [library], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  stack.defer(() => void child.kill())
  const [port] = await Promise.race([once(child, 'message'), once(child, 'exit').then(() => [])])
  if (port === undefined) throw new Error(`the server of ${library} ended while starting`)
  return { port: port as number, pid: child.pid as number }
}

/** Returns a Yjs update that contains `keystrokes` characters, inserted in runs of 20 at random positions. */
function historyOf(keystrokes: number): string {
  const [doc, random] = [new Y.Doc(), seeded(1)]
  const text = doc.getText()
  while (text.length < keystrokes) text.insert(Math.floor(random() * text.length), 'twenty keys in a row')
  return Buffer.from(Y.encodeStateAsUpdate(doc)).toString('base64')
}

function benchmark(name: string, run: (stage: Stage, rounds: number) => Promise<Row[]>): Benchmark {
  return {
    name,
    async run({ rounds }) {
      await using stack = new AsyncDisposableStack()
      const servers = await byLibrary(ALL, (library) => startServer(stack, library))
      const { url } = stack.use(await servePage('bench/documents/page.ts', [asPublished]))
      const browser = stack.adopt(await TestBrowser.launch(), (each) => each.close())
      const pair: Stage['pair'] = async (library, length, roundTripMs = 0) => {
        const { port } = servers[library]
        const far = stack.adopt(await delayProxy(port, roundTripMs), (proxy) => proxy.close())
        const [writer, reader] = [new Tab(await browser.emptyPage()), new Tab(await browser.emptyPage())]
        const page = `${url}?library=${library}&name=${crypto.randomUUID()}`
        await writer.page.goto(`${page}&port=${port}`)
        await reader.page.goto(`${page}&port=${roundTripMs === 0 ? port : far.port}`)
        await reader.call('shownAt', 0)
        await writer.call('paste', historyOf(length))
        await reader.call('shownAt', length)
        await Promise.all([reader.call('saved'), sleep(SETTLE_MS)])
        return { writer, reader }
      }
      return await run({ pair, pids: await byLibrary(ALL, async (library) => servers[library].pid) }, rounds)
    },
  }
}

/** Runs the work for all libraries at the same time, so that other programs affect them alike. */
async function byLibrary<Name extends Library, Result>(
  libraries: readonly Name[],
  work: (library: Name) => Promise<Result>,
): Promise<Record<Name, Result>> {
  const results = await Promise.all(libraries.map(async (library) => [library, await work(library)]))
  return Object.fromEntries(results)
}

/** Returns a row for each library listed in `goals`. A null goal means that the ratio is reported without a target. */
function rowsOf<Other extends Library>(
  name: string,
  unit: string,
  samplesOf: (library: NoInfer<Other> | 'waypost') => readonly number[],
  goals: Record<Other, number | null>,
): Row[] {
  const ours = samplesOf('waypost')
  return Object.entries<number | null>(goals).map(([library, goal]) =>
    row(`documents/${name}/${library}`, unit, { ours, bare: samplesOf(library as Other) }, goal),
  )
}

const typing = benchmark('documents/typing', async ({ pair, pids }, rounds) => {
  const pairs = await byLibrary(ALL, (library) => pair(library, TEXT_LENGTH))
  // Warms up the JIT compilers of the servers and the pages.
  await byLibrary(ALL, (library) => pairs[library].writer.call('type', rounds * 50, 15))
  await pairs.waypost.reader.call('saved')
  const results = await byLibrary(ALL, async (library) => {
    const { writer, reader } = pairs[library]
    const [cpuMs, bytes] = [cpuMilliseconds(pids[library]), reader.receivedBytes]
    const typed = await writer.call('type', rounds * KEYSTROKES, KEYSTROKE_PAUSE_MS)
    await sleep(KEYSTROKE_PAUSE_MS)
    await reader.call('saved')
    const result = {
      cpu: [(cpuMilliseconds(pids[library]) - cpuMs) / typed.length],
      bytes: [(reader.receivedBytes - bytes) / typed.length],
      delay: [] as number[],
    }
    for (const [length, atMs] of typed) result.delay.push((await reader.call('shownAt', length)) - atMs)
    return result
  })
  const of = (metric: 'cpu' | 'bytes' | 'delay') => (library: Library) => results[library][metric]
  return [
    ...rowsOf('typing/delay', 'ms', of('delay'), { 'y-websocket': 1.2, hocuspocus: 1, bare: null }),
    ...rowsOf('typing/cpu', 'CPU ms', of('cpu'), { 'y-websocket': null, hocuspocus: null, bare: 1.2 }),
    ...rowsOf('typing/bytes', 'bytes', of('bytes'), { 'y-websocket': 10, hocuspocus: 10 }),
  ]
})

const reload = benchmark('documents/reload', async ({ pair }, rounds) => {
  const rows: Row[] = []
  for (const roundTripMs of [0, FAR_ROUND_TRIP_MS]) {
    const pairs = await byLibrary(SYNCING, (library) => pair(library, TEXT_LENGTH, roundTripMs))
    const times = await byLibrary(SYNCING, async () => [] as number[])
    for (let round = 0; round < rounds + 2; round++)
      for (const library of SYNCING) {
        const { reader } = pairs[library]
        await reader.page.reload()
        times[library].push((await reader.call('shownAt', TEXT_LENGTH)) - (await reader.call('loadedAt')))
        // Lets the page finish its background work before the next library is measured.
        await sleep(250)
      }
    const name = roundTripMs === 0 ? 'reload' : 'reload/far'
    rows.push(...rowsOf(name, 'ms', (library) => times[library], { 'y-websocket': 0.5, hocuspocus: 0.5 }))
  }
  return rows
})

const catchUp = benchmark('documents/catch-up', async ({ pair }) => {
  const results = await byLibrary(SYNCING, async (library) => {
    const { writer, reader } = await pair(library, 99_000, COUNTED_ROUND_TRIP_MS)
    await reader.call('close')
    await writer.call('type', 1_000, 5)
    await writer.call('saved')
    const bytes = reader.receivedBytes
    const connecting = reader.page.waitForEvent('websocket').then(() => Date.now())
    await reader.call('open')
    const elapsedMs = (await reader.call('shownAt', 100_000)) - (await connecting)
    // The first round trip opens the TCP connection.
    return {
      trips: [Math.round(elapsedMs / COUNTED_ROUND_TRIP_MS) - 1],
      bytes: [reader.receivedBytes - bytes],
    }
  })
  const of = (metric: 'trips' | 'bytes') => (library: (typeof SYNCING)[number]) => results[library][metric]
  const noGoals = { 'y-websocket': null, hocuspocus: null }
  return [
    ...rowsOf('catch-up', 'round trips', of('trips'), noGoals),
    ...rowsOf('catch-up/bytes', 'bytes', of('bytes'), noGoals),
  ]
})

export const documents: readonly Benchmark[] = [typing, reload, catchUp, size]
