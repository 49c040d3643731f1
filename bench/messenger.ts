// Compares mail with private messages over a Nostr relay (NIP-17), in browsers. Every run has new
// users, and no recipient ever replies.

import type { Page } from 'playwright-core'
import { createToken } from '../client/core/login/create-token.ts'
import {
  type Benchmark,
  caveatsOf,
  inTurns,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { countReceivedBytes, openBrowser, openProfile } from './browser.ts'
import { BROADBAND, type Device } from './internet.ts'
import type {} from './pages/messenger.ts'
import { loadedBytes, SCRIPT_COUNTED_MS } from './site.ts'
import { openStage } from './stage.ts'

const LIBRARIES = [WAYPOST, 'Nostr'] as const
type Library = (typeof LIBRARIES)[number]

const BURST_MESSAGES = 100
const BACKLOG_MESSAGES = 1_000
const STEP_MS_MAX = 120_000
/** Time for a new tab's process to finish starting. */
const NEW_TAB_MS = 400
/** Time for Waypost's receipt to reach the sender. */
const RECEIPT_MS = 3_000

async function visit(page: Page, url: string) {
  await page.goto(url)
  return within(
    STEP_MS_MAX,
    'opening mail',
    page.evaluate(() => messenger.opened()),
  )
}

function send(page: Page, to: string, count: number): Promise<void> {
  const sending = page.evaluate(({ to, count }) => messenger.send(to, count), { to, count })
  return within(STEP_MS_MAX, 'sending', sending)
}

function receive(page: Page, count: number): Promise<number> {
  return within(
    STEP_MS_MAX,
    'receiving',
    page.evaluate((count) => messenger.received(count), count),
  )
}

async function measureFirstVisits(rounds: number): Promise<Row[]> {
  await using stack = new AsyncDisposableStack()
  const { internet, urlOf } = await openStage(stack, 'messenger', LIBRARIES, BROADBAND)
  const newPage = await openBrowser(stack, await internet.launchOptions('guest'))

  async function visitFirst(library: Library, stayMs: number) {
    await using page = await newPage()
    await sleep(NEW_TAB_MS)
    const { atMs } = await visit(page, urlOf(library, 'guest', { user: 'me' }))
    await sleep(stayMs)

    return { atMs, bytes: await loadedBytes(page) }
  }

  // The visits that count the scripts also warm up the servers.
  const scripts = await inTurns(LIBRARIES, 1, (library) => visitFirst(library, SCRIPT_COUNTED_MS))
  const visits = await inTurns(LIBRARIES, rounds, (library) => visitFirst(library, 0))

  return [
    {
      name: 'messenger/script',
      title: 'All scripts of a page with mail',
      unit: 'kB',
      samples: samplesOf(scripts, ({ bytes }) => bytes / 1_000),
      goals: [{ max: 107 }],
    },
    {
      name: 'messenger/open',
      title: 'A first visit, until mail can arrive',
      unit: 'ms',
      samples: samplesOf(visits, ({ atMs }) => atMs),
      goals: [],
      caveats: caveatsOf(internet.caveat),
    },
  ]
}

/** Resolves to the time until the last message of a burst has reached a reader who is online. */
async function timeBurst(sender: Page, reader: Page, readerUrl: string): Promise<number> {
  const { address } = await visit(reader, readerUrl)
  await greet(sender, reader, address)

  const startedAtMs = performance.now()
  await Promise.all([send(sender, address, BURST_MESSAGES), receive(reader, 1 + BURST_MESSAGES)])
  return performance.now() - startedAtMs
}

async function greet(sender: Page, reader: Page, address: string): Promise<void> {
  await Promise.all([send(sender, address, 1), receive(reader, 1)])
  await sleep(RECEIPT_MS)
}

/** A Nostr relay also repeats the greeting, so its reader is done one message early. */
async function measureBacklog(sender: Page, reader: Page, readerUrl: string) {
  const { address } = await visit(reader, readerUrl)
  await greet(sender, reader, address)
  await reader.goto('about:blank')

  for (let sent = 0; sent < BACKLOG_MESSAGES; sent += BURST_MESSAGES) {
    await send(sender, address, BURST_MESSAGES)
  }

  await reader.addInitScript(countReceivedBytes)
  await reader.goto(readerUrl)
  const backlogMs = await receive(reader, BACKLOG_MESSAGES)

  return { backlogMs, backlogBytes: await reader.evaluate(() => receivedBytes) }
}

async function measureDeliveries(rounds: number): Promise<Row[]> {
  await using stack = new AsyncDisposableStack()
  const settings = { TOKEN_SECRET: crypto.randomUUID() }
  const { internet, urlOf } = await openStage(stack, 'messenger', LIBRARIES, BROADBAND, settings)
  const newSender = await openProfile(stack, await internet.launchOptions('host'))
  const newReader = await openProfile(stack, await internet.launchOptions('guest'))

  async function urlOfNewUser(library: Library, device: Device): Promise<string> {
    const user = crypto.randomUUID()
    const token = await createToken(settings.TOKEN_SECRET, { userId: user })
    return urlOf(library, device, { user, token })
  }

  const results = await inTurns(LIBRARIES, rounds, async (library) => {
    await using sender = await newSender()
    await using reader = await newReader()
    await visit(sender, await urlOfNewUser(library, 'host'))

    const burstMs = await timeBurst(sender, reader, await urlOfNewUser(library, 'guest'))
    const backlog = await measureBacklog(sender, reader, await urlOfNewUser(library, 'guest'))
    return { burstMs, ...backlog }
  })

  const caveats = caveatsOf(internet.caveat)
  return [
    {
      name: 'messenger/burst',
      title: '100 messages to an online user who never replies',
      unit: 'ms',
      samples: samplesOf(results, ({ burstMs }) => burstMs),
      goals: [{ max: 2_000 }],
      caveats,
    },
    {
      name: 'messenger/backlog',
      title: 'A return visit reads 1,000 messages',
      unit: 'ms',
      samples: samplesOf(results, ({ backlogMs }) => backlogMs),
      goals: [],
      caveats,
    },
    {
      name: 'messenger/bytes',
      title: 'Data received for each of those',
      unit: 'bytes',
      samples: samplesOf(results, ({ backlogBytes }) => backlogBytes / BACKLOG_MESSAGES),
      goals: [],
    },
  ]
}

export const mailInBrowsers: Benchmark = {
  name: 'messenger',
  run: async ({ rounds }) => [
    ...(await measureFirstVisits(rounds)),
    ...(await measureDeliveries(rounds)),
  ],
}
