// Compares shared documents with y-websocket and y-indexeddb, and with Hocuspocus. Each library has
// a writing page and a reading page (see pages/), which share a text of 10,000 characters.

import type { Page } from 'playwright-core'
import * as Y from 'yjs'
import { installFolder } from '../scripts/install-folder.ts'
import { seeded } from '../test/support/seeded-random.ts'
import {
  type Benchmark,
  byName,
  caveatsOf,
  inTurns,
  median,
  progress,
  QUICK,
  type Row,
  samplesOf,
  sleep,
  together,
  WAYPOST,
  within,
} from './benchmark.ts'
import { openBrowser, openProfile } from './browser.ts'
import { startEdgeForPages } from './deployed-edge.ts'
import { BROADBAND } from './internet.ts'
import type {} from './pages/editor.ts'
import { serveSite } from './site.ts'
import { openStage, pageOf, startCompetitor } from './stage.ts'

const LIBRARIES = [WAYPOST, 'y-websocket', 'Hocuspocus'] as const
/** The Hocuspocus page stores nothing, so it has nothing to reopen. */
const STORING = [WAYPOST, 'y-websocket'] as const
type Actions = Awaited<typeof editor>

const TEXT_LENGTH = 10_000
/** A run is five seconds of typing, in which Waypost signs and stores one log entry. */
const KEYSTROKES_PER_RUN = 25
const KEYSTROKE_PAUSE_MS = 200
const REOPENINGS_PER_RUN = 3
/** Time for Waypost's first background sync to finish. */
const SETTLE_MS = 4_000
/** Time for a new tab's process to finish starting. */
const NEW_TAB_MS = 200
const ACTION_MS_MAX = 60_000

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

/**
 * Returns a Yjs update with the initial text, which was inserted in runs of 20 characters at random
 * positions.
 */
function initialText(): number[] {
  const [doc, random] = [new Y.Doc(), seeded(1)]
  const text = doc.getText()
  while (text.length < TEXT_LENGTH) {
    text.insert(Math.floor(random() * text.length), 'twenty keys in a row')
  }

  return [...Y.encodeStateAsUpdate(doc)]
}

/** Lets the writer paste the text, and waits until the reader has received and stored it. */
async function shareText(writer: Page, reader: Page): Promise<void> {
  await call(reader, 'shownAt', 0)
  await call(writer, 'paste', initialText())
  await call(reader, 'shownAt', TEXT_LENGTH)
  await Promise.all([call(reader, 'saved'), sleep(SETTLE_MS)])
}

/** Opens a writer and a reader for each library, on this machine and without TLS. */
async function openPairs(stack: AsyncDisposableStack) {
  installFolder('bench/competitors')
  const site = stack.use(await serveSite(LIBRARIES.map((library) => pageOf('document', library))))
  const ports = await byName(LIBRARIES, async (library) => {
    return library === WAYPOST
      ? stack.use(await startEdgeForPages()).port
      : startCompetitor(stack, library)
  })

  progress.show('opening the documents')
  const newPage = await openBrowser(stack)
  return byName(LIBRARIES, async (library) => {
    const pair = { writer: await newPage(), reader: await newPage(), receivedBytes: 0 }
    const { writer, reader } = pair
    reader.on('websocket', (socket) =>
      socket.on('framereceived', ({ payload }) => {
        pair.receivedBytes += payload.length
      }),
    )

    const query = `name=text&server=http://127.0.0.1:${ports[library]}`
    const url = `http://127.0.0.1:${site.port}/${pageOf('document', library)}/?${query}`
    await writer.goto(url)
    await reader.goto(url)
    await shareText(writer, reader)

    return pair
  })
}

export const typing: Benchmark = {
  name: 'typing',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const pairs = await openPairs(stack)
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
      for (const [length, atMs] of result.typed) {
        delays.push((await call(pairs[result.library].reader, 'shownAt', length)) - atMs)
      }

      result.delayMs = median(delays)
    }

    return [
      {
        name: 'typing/delay',
        title: 'Keystroke to the other screen',
        unit: 'ms',
        samples: samplesOf(results, ({ delayMs }) => delayMs),
        goals: [],
      },
      {
        name: 'typing/bytes',
        title: 'Data received for each keystroke',
        unit: 'bytes',
        samples: samplesOf(results, ({ bytes }) => bytes),
        goals: [],
      },
    ]
  },
}

export const reopening: Benchmark = {
  name: 'reopen',
  async run(effort) {
    await using stack = new AsyncDisposableStack()
    const { internet, urlOf } = await openStage(stack, 'document', STORING, BROADBAND)
    const newWriter = await openBrowser(stack, await internet.launchOptions('host'))
    const newTab = await openProfile(stack, await internet.launchOptions('guest'))
    const query = { name: 'text' }

    progress.show('opening the documents')
    await byName(STORING, async (library) => {
      await using writer = await newWriter()
      await using reader = await newTab()
      await writer.goto(urlOf(library, 'host', query))
      await reader.goto(urlOf(library, 'guest', query))
      await shareText(writer, reader)
    })

    /** Opens the document in a new tab, and returns how long the text took to appear. */
    async function reopen(library: (typeof STORING)[number], isOffline: boolean): Promise<number> {
      await using tab = await newTab()
      await using _outage = isOffline ? await internet.disconnect(tab) : undefined
      await sleep(NEW_TAB_MS)

      await tab.goto(urlOf(library, 'guest', query))
      return (await call(tab, 'shownAt', TEXT_LENGTH)) - (await call(tab, 'loadedAt'))
    }

    async function measure(name: string, title: string, isOffline: boolean): Promise<Row> {
      const reopeningsPerRun = effort === QUICK ? 1 : REOPENINGS_PER_RUN
      const samples = await inTurns(STORING, effort.rounds, async (library) => {
        const times: number[] = []
        while (times.length < reopeningsPerRun) {
          times.push(await reopen(library, isOffline))
        }

        return median(times)
      })

      const goals = [{ max: 1.2, relativeTo: 'y-websocket' }]
      return { name, title, unit: 'ms', samples, goals, caveats: caveatsOf(internet.caveat) }
    }

    // Chromium caches a script's compiled code when it runs for the second time.
    progress.show('warming up')
    await byName(STORING, (library) => reopen(library, false))

    return [
      await measure('reopen/online', 'Reopening a document', false),
      await measure('reopen/offline', 'Reopening a document offline', true),
    ]
  },
}
