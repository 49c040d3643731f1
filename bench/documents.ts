// Compares shared documents with y-websocket's own server and with Hocuspocus. Each library has a
// writing page and a reading page (see pages/), which share a text of 10,000 characters.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import * as Y from 'yjs'
import { installFolder } from '../scripts/install-folder.ts'
import { root } from '../scripts/paths.ts'
import { seeded } from '../test/support/seeded-random.ts'
import {
  type Benchmark,
  byName,
  inTurns,
  median,
  progress,
  QUICK,
  samplesOf,
  sleep,
  together,
  WAYPOST,
  within,
} from './benchmark.ts'
import { openBrowser } from './browser.ts'
import { startEdgeForPages } from './deployed-edge.ts'
import { Network } from './network.ts'
import type {} from './pages/editor.ts'
import { serveSite } from './site.ts'

const LIBRARIES = [WAYPOST, 'y-websocket', 'Hocuspocus'] as const
type Library = (typeof LIBRARIES)[number]
type Actions = Awaited<typeof editor>

const TEXT_LENGTH = 10_000
/** A run is five seconds of typing, in which Waypost signs and stores one log entry. */
const KEYSTROKES_PER_RUN = 25
const KEYSTROKE_PAUSE_MS = 200
const RELOADS_PER_RUN = 3
/** Time for Waypost's first background sync to finish. */
const SETTLE_MS = 4_000
const ACTION_MS_MAX = 60_000

const pageOf = (library: Library) => `document-${library.toLowerCase()}`

function call<Name extends keyof Actions>(
  page: Page,
  name: Name,
  ...args: Parameters<Actions[Name]>
) {
  const result = page.evaluate(
    `editor.then((actions) => actions.${name}(...${JSON.stringify(args)}))`,
  )
  return within(
    ACTION_MS_MAX,
    `${name}() in ${page.url()}`,
    result as Promise<Awaited<ReturnType<Actions[Name]>>>,
  )
}

async function startServer(stack: AsyncDisposableStack, library: Library): Promise<number> {
  if (library === WAYPOST) return stack.use(await startEdgeForPages()).port
  const child = fork(
    join(root, 'bench', 'competitors', 'document-server.ts'),
    [library.toLowerCase()],
    {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    },
  )
  stack.defer(() => void child.kill())
  const [port] = await Promise.race([once(child, 'message'), once(child, 'exit').then(() => [])])
  if (port === undefined) throw new Error(`the ${library} server exited while starting`)
  return port
}

/**
 * Returns a Yjs update with the initial text, which was inserted in runs of 20 characters at random
 * positions.
 */
function initialText(): number[] {
  const [doc, random] = [new Y.Doc(), seeded(1)]
  const text = doc.getText()
  while (text.length < TEXT_LENGTH)
    text.insert(Math.floor(random() * text.length), 'twenty keys in a row')
  return [...Y.encodeStateAsUpdate(doc)]
}

/**
 * Opens a writer and a reader for each library, and waits until both have the text. Only the
 * reader's connection is delayed.
 */
async function openPairs(stack: AsyncDisposableStack, roundTripMs: number) {
  installFolder('bench/competitors')
  const site = stack.use(await serveSite(LIBRARIES.map(pageOf)))
  const ports = await byName(LIBRARIES, (library) => startServer(stack, library))
  progress.show('opening the documents')
  const network = stack.use(new Network({ roundTripMs }))
  const newPage = await openBrowser(stack)
  return byName(LIBRARIES, async (library) => {
    const pair = { writer: await newPage(), reader: await newPage(), receivedBytes: 0 }
    const { writer, reader } = pair
    reader.on('websocket', (socket) =>
      socket.on('framereceived', ({ payload }) => {
        pair.receivedBytes += payload.length
      }),
    )
    const url = `http://127.0.0.1:${site.port}/${pageOf(library)}/?name=text`
    await writer.goto(`${url}&port=${ports[library]}`)
    await reader.goto(`${url}&port=${await network.route(ports[library])}`)
    await call(reader, 'shownAt', 0)
    await call(writer, 'paste', initialText())
    await call(reader, 'shownAt', TEXT_LENGTH)
    await Promise.all([call(reader, 'saved'), sleep(SETTLE_MS)])
    return pair
  })
}

export const typing: Benchmark = {
  name: 'documents/typing',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const pairs = await openPairs(stack, 0)
    progress.show('warming up')
    await byName(LIBRARIES, (library) => call(pairs[library].writer, 'type', rounds * 50, 15))
    await call(pairs[WAYPOST].reader, 'saved')
    // The writers pause at random, so their keystrokes interleave and rarely compete for the CPU.
    const results = await together(LIBRARIES, rounds, async (library) => {
      const pair = pairs[library]
      const bytesBefore = pair.receivedBytes
      const typed = await call(pair.writer, 'type', KEYSTROKES_PER_RUN, KEYSTROKE_PAUSE_MS)
      await call(pair.reader, 'shownAt', typed.at(-1)![0])
      return {
        library,
        typed,
        bytes: (pair.receivedBytes - bytesBefore) / typed.length,
        delayMs: 0,
      }
    })
    // The times are collected afterwards, so that collecting them cannot delay another library's
    // keystrokes.
    for (const result of Object.values(results).flat()) {
      const delays: number[] = []
      for (const [length, atMs] of result.typed)
        delays.push((await call(pairs[result.library].reader, 'shownAt', length)) - atMs)
      result.delayMs = median(delays)
    }
    return [
      {
        name: 'documents/typing/delay',
        title: 'Keystroke to the other screen',
        unit: 'ms',
        samples: samplesOf(results, ({ delayMs }) => delayMs),
        goals: [{ max: 1.1, relativeTo: 'y-websocket' }],
      },
      {
        name: 'documents/typing/bytes',
        title: 'Data received for each keystroke',
        unit: 'bytes',
        samples: samplesOf(results, ({ bytes }) => bytes),
        goals: [],
      },
    ]
  },
}

function reloading(name: string, where: string, roundTripMs: number): Benchmark {
  return {
    name,
    async run(effort) {
      await using stack = new AsyncDisposableStack()
      const pairs = await openPairs(stack, roundTripMs)
      const reload = async (library: Library) => {
        const { reader } = pairs[library]
        const times: number[] = []
        while (times.length < (effort === QUICK ? 1 : RELOADS_PER_RUN)) {
          await reader.reload()
          times.push(
            (await call(reader, 'shownAt', TEXT_LENGTH)) - (await call(reader, 'loadedAt')),
          )
          // Lets the page finish its background work before the next measurement.
          await sleep(250)
        }
        return median(times)
      }
      const samples = await inTurns(LIBRARIES, effort.rounds, reload)
      const goals = roundTripMs === 0 ? [{ max: 1, relativeTo: 'y-websocket' }] : []
      return [{ name, title: `Reloading a document, ${where}`, unit: 'ms', samples, goals }]
    },
  }
}

export const reloadNear = reloading('documents/reload/near', 'same machine', 0)
export const reloadFar = reloading('documents/reload/far', '40 ms to the server', 40)
