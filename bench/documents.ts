// Compares shared documents with y-websocket and y-indexeddb, and with Hocuspocus. Each library has
// a writing page and a reading page (see pages/), which share a text of 10,000 characters.

import type { Page } from 'playwright-core'
import * as Y from 'yjs'
import { installFolder } from '../scripts/install-folder.ts'
import { loadTrace, type } from '../test/features/documents/measurements/editing-trace.ts'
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
import { countReceivedBytes, openBrowser, openProfile, removeNativeAlgorithms } from './browser.ts'
import { startEdgeForPages } from './deployed-edge.ts'
import { BROADBAND } from './internet.ts'
import type {} from './pages/editor.ts'
import { loadedBytes, SCRIPT_COUNTED_MS, serveSite, weighPage } from './site.ts'
import { openStage, pageOf, startCompetitor } from './stage.ts'

const LIBRARIES = [WAYPOST, 'y-websocket', 'Hocuspocus'] as const
/** The Hocuspocus page stores nothing, so it has nothing to reopen. */
const STORING = [WAYPOST, 'y-websocket'] as const
type Actions = Awaited<typeof editor>

interface Text {
  readonly name: string
  readonly length: number
  readonly update: readonly number[]
}

const TEXT_LENGTH = 10_000
/** A run is five seconds of typing, in which Waypost signs and stores one log entry. */
const KEYSTROKES_PER_RUN = 25
const KEYSTROKE_PAUSE_MS = 200
/** The reader has a batch of edits this long after the edge has confirmed it to the writer. */
const BATCH_ARRIVAL_MS = 500
const OPENINGS_PER_RUN = 3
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
function smallText(): Text {
  const [doc, random] = [new Y.Doc(), seeded(1)]
  const text = doc.getText()
  while (text.length < TEXT_LENGTH) {
    text.insert(Math.floor(random() * text.length), 'twenty keys in a row')
  }

  return toText('small', doc)
}

/** Returns the text that the editing trace leaves, with its whole history of deletions. */
function largeText(): Text {
  const doc = new Y.Doc()
  type(doc, loadTrace(1))

  return toText('large', doc)
}

function toText(name: string, doc: Y.Doc): Text {
  return { name, length: doc.getText().length, update: [...Y.encodeStateAsUpdate(doc)] }
}

/** Lets the writer paste the text, and waits until the reader has received and stored it. */
async function shareText(writer: Page, reader: Page, text = smallText()): Promise<void> {
  await call(reader, 'shownAt', 0)
  await call(writer, 'paste', text.update)
  await call(reader, 'shownAt', text.length)
  await Promise.all([call(writer, 'saved'), sleep(SETTLE_MS)])
}

/** Opens a writer and a reader for each library, on this machine and without TLS. */
export async function openPairs<Library extends (typeof LIBRARIES)[number]>(
  stack: AsyncDisposableStack,
  libraries: readonly Library[],
  { lacksNativeAlgorithms = false } = {},
) {
  if (libraries.some((library) => library !== WAYPOST)) {
    installFolder('bench/competitors')
  }

  const site = stack.use(await serveSite(libraries.map((library) => pageOf('document', library))))
  const ports = await byName(libraries, async (library) => {
    return library === WAYPOST
      ? stack.use(await startEdgeForPages()).port
      : startCompetitor(stack, library)
  })

  progress.show('opening the documents')
  const newPage = await openBrowser(stack)
  return byName(libraries, async (library) => {
    const [writer, reader] = [await newPage(), await newPage()]
    await reader.addInitScript(countReceivedBytes)

    if (lacksNativeAlgorithms) {
      await reader.addInitScript(removeNativeAlgorithms)
    }

    const query = `name=text&server=http://127.0.0.1:${ports[library]}`
    const url = `http://127.0.0.1:${site.port}/${pageOf('document', library)}/?${query}`
    await writer.goto(url)
    await reader.goto(url)
    await shareText(writer, reader)

    return { writer, reader }
  })
}

export const typing: Benchmark = {
  name: 'typing',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const pairs = await openPairs(stack, LIBRARIES)
    progress.show('warming up')
    await byName(LIBRARIES, (library) => call(pairs[library].writer, 'type', rounds * 50, 15))

    // Waypost's reader gets each edit twice: over the link, and up to 30 seconds later in a batch
    // from the edge. Most runs have no such batch, so we count the bytes across all of them.
    const countBytes = async () => {
      await call(pairs[WAYPOST].writer, 'saved')
      await sleep(BATCH_ARRIVAL_MS)
      return byName(LIBRARIES, (library) => pairs[library].reader.evaluate(() => receivedBytes))
    }
    const bytesBefore = await countBytes()

    // The writers pause at random, so their keystrokes interleave and rarely compete for the CPU.
    const results = await together(LIBRARIES, rounds, async (library) => {
      const pair = pairs[library]
      const typed = await call(pair.writer, 'type', KEYSTROKES_PER_RUN, KEYSTROKE_PAUSE_MS)
      await call(pair.reader, 'shownAt', typed.at(-1)![0])

      return { library, typed, delayMs: 0 }
    })
    const bytesAfter = await countBytes()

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
        samples: await byName(LIBRARIES, async (library) => [
          (bytesAfter[library] - bytesBefore[library]) / (rounds * KEYSTROKES_PER_RUN),
        ]),
        goals: [],
      },
    ]
  },
}

interface Opening {
  readonly text: Text
  readonly isOffline?: boolean

  /** True for a browser that has neither the document nor the page's scripts. */
  readonly isFirst?: boolean
}

export const reopening: Benchmark = {
  name: 'reopen',
  async run(effort) {
    await using stack = new AsyncDisposableStack()
    const { internet, urlOf } = await openStage(stack, 'document', STORING, BROADBAND)
    const newWriter = await openBrowser(stack, await internet.launchOptions('host'))
    const newTab = await openProfile(stack, await internet.launchOptions('guest'))
    const newDevice = await openBrowser(stack, await internet.launchOptions('guest'))
    const [small, large] = [smallText(), largeText()]

    progress.show('opening the documents')
    for (const text of [small, large]) {
      await byName(STORING, async (library) => {
        await using writer = await newWriter()
        await using reader = await newTab()
        await writer.goto(urlOf(library, 'host', { name: text.name }))
        await reader.goto(urlOf(library, 'guest', { name: text.name }))
        await shareText(writer, reader, text)
      })
    }

    /** Opens the document in a new tab, and returns how long the text took to appear. */
    async function open(library: (typeof STORING)[number], opening: Opening): Promise<number> {
      const { text, isOffline, isFirst } = opening
      await using tab = await (isFirst ? newDevice() : newTab())
      await using _outage = isOffline ? await internet.disconnect(tab) : undefined
      await sleep(NEW_TAB_MS)
      await tab.goto(urlOf(library, 'guest', { name: text.name }))

      return (await call(tab, 'shownAt', text.length)) - (await call(tab, 'loadedAt'))
    }

    async function measure(
      name: string,
      title: string,
      opening: Opening,
      max?: number,
    ): Promise<Row> {
      const openingsPerRun = effort === QUICK ? 1 : OPENINGS_PER_RUN
      const samples = await inTurns(STORING, effort.rounds, async (library) => {
        const times: number[] = []
        while (times.length < openingsPerRun) {
          times.push(await open(library, opening))
        }

        return median(times)
      })

      const goals = max === undefined ? [] : [{ max, relativeTo: 'y-websocket' }]
      const isGenerated = opening.text === large && process.env.WAYPOST_EDITING_TRACE === undefined
      const caveats = caveatsOf(internet.caveat, isGenerated ? 'with a generated text' : undefined)

      return { name, title, unit: 'ms', samples, goals, caveats }
    }

    // Chromium caches a script's compiled code when it runs for the second time. Version 156 does
    // not read that cache for modules, though, so every opening still parses them.
    progress.show('warming up')
    await byName(STORING, (library) => open(library, { text: small }))

    return [
      await measure('reopen/online', 'Reopening a document', { text: small }),
      await measure('reopen/offline', 'Reopening a document offline', {
        text: small,
        isOffline: true,
      }),
      await measure('reopen/large', 'Reopening a large document', { text: large }, 1.15),
      await measure(
        'reopen/first',
        'Opening it on a new device',
        { text: large, isFirst: true },
        1.9,
      ),
    ]
  },
}

/** Measures what each library's page loads, including Yjs. */
export async function measureDocumentScripts(stack: AsyncDisposableStack): Promise<Row[]> {
  const pairs = await openPairs(stack, LIBRARIES)
  const fallback = await openPairs(stack, [WAYPOST], { lacksNativeAlgorithms: true })
  await sleep(SCRIPT_COUNTED_MS)

  const kilobytesOf = async (page: Page) => [(await loadedBytes(page)) / 1_000]
  const samples = {
    ...(await byName(LIBRARIES, (name) => kilobytesOf(pairs[name].reader))),
    Liveblocks: [(await weighPage('document-liveblocks')) / 1_000],
  }

  return [
    {
      name: 'script/document',
      title: "All scripts of a page with a room's document",
      unit: 'kB',
      samples,
      goals: [{ max: 168 }],
    },
    {
      name: 'script/document-fallback',
      title: 'All scripts of that page, without native algorithms',
      unit: 'kB',
      samples: { ...samples, [WAYPOST]: await kilobytesOf(fallback[WAYPOST].reader) },
      goals: [],
    },
  ]
}
