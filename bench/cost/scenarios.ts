// The scenarios that `npm run cost` measures. Most cover one visit, from when the users open the app
// until the edge is idle again. Each also checks that its work was done, so that a broken scenario
// cannot report a misleadingly low cost.

import { setTimeout as sleep } from 'node:timers/promises'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import type { Meters } from '../../protocol/core/testing/ledger.ts'
import { seeded } from '../../test/support/seeded-random.ts'
import type { Apps } from '../pages/cost.ts'
import type { Deployment, Setup, Tab } from './deployment.ts'

/** Each user sends 50 messages an hour. */
const MESSAGE_EVERY_MS = 72_000
/** This adds up to 20 a day. */
const OFFLINE_MAILS_PER_VISIT = 4
/** Users arrive this far apart, and get this long for the last message to arrive. */
const MOMENT_MS = 3_000
/** Objects hibernate and caches expire within this time. */
const REST_MS = 25_000
/** A room's alarm deletes the records of those who have left within this time. */
const CLEAN_UP_MS = 130_000
/** What an arrival causes has ended after this time. */
const SETTLE_MS = 90_000
/** Time allowed after a visit for the remaining reports and alarms that it causes. */
const WIND_DOWN_MS = 600_000
/** An idle tab is watched for half an hour, into which the periods of the usual chores divide. */
export const IDLE_WATCH_PER_VISIT = 30 / 24
/** We measure this many pupils of a class, since each costs the same. */
const PUPILS = 3
const CHARGES_POLL_MS = 10_000
/** Enough for most of the DHT's shards to have created their tables. */
const EARLIER_PUBLICATIONS = 30

export interface Measurement {
  readonly meters: Meters
  /** The rows that the users' allowances were charged. */
  readonly chargedRows: number
  /** The amount of usage that was measured, in the scenario's unit (such as user-hours). */
  readonly units: number
  /** What each user was charged before that usage began. */
  readonly openingRows?: number
  readonly note?: string
}

export interface Scenario extends Setup {
  readonly title: string
  readonly unit: 'user-hour' | 'tab-day' | 'typing-hour' | 'user' | 'hour' | 'day'
  run(deployment: Deployment): Promise<Measurement>
}

function check(isTrue: boolean, problem: string): void {
  if (!isTrue) {
    throw new Error(`The measurement is invalid: ${problem}.`)
  }
}

// ---- the course of a visit ----------------------------------------------------------------------

async function arrive<App extends keyof Apps>(deployment: Deployment, app: App, users: number) {
  const tabs: Tab<App>[] = []
  while (tabs.length < users) {
    tabs.push(await deployment.open(app, `user-${tabs.length}`))
    await sleep(MOMENT_MS)
  }

  return tabs
}

/** An earlier visit creates what is created only once: tables, identities and mailboxes. */
async function warmUp(deployment: Deployment, app: keyof Apps, users = 1): Promise<void> {
  await arrive(deployment, app, users)
  await deployment.leave()
  await sleep(MOMENT_MS)
  await deployment.edge.controls.advance(CLEAN_UP_MS)
}

async function measure(
  deployment: Deployment,
  units: number,
  work: () => Promise<unknown>,
): Promise<Measurement> {
  const { controls } = deployment.edge
  await sleep(REST_MS)

  await controls.resetMeters()
  await work()
  const meters = await controls.meters()

  return { meters, units, chargedRows: meters.chargedRows }
}

/** The edge's clock makes long jumps only while no client is there to notice. */
function measureVisit<App extends keyof Apps>(
  deployment: Deployment,
  app: App,
  users: number,
  stay: (tabs: readonly Tab<App>[]) => Promise<unknown>,
): Promise<Measurement> {
  return measure(deployment, (users * deployment.stage.visitMs) / HOUR_MS, async () => {
    await stay(await arrive(deployment, app, users))
    await deployment.leave()
    await sleep(MOMENT_MS)
    await deployment.edge.controls.advance(WIND_DOWN_MS)
  })
}

/** Lets each user act once in every period of the visit. Resolves to the number of actions. */
async function takeTurns<User>(
  deployment: Deployment,
  users: readonly User[],
  act: (user: User, next: User) => Promise<unknown>,
  periodMs = MESSAGE_EVERY_MS,
): Promise<number> {
  const { stage, nowMs: startMs } = deployment
  const turns = Math.round((users.length * stage.visitMs) / periodMs)

  for (let turn = 0; turn < turns; turn++) {
    await act(users[turn % users.length] as User, users[(turn + 1) % users.length] as User)
    await deployment.waitUntil(startMs + ((turn + 1) / turns) * stage.visitMs)
  }

  return turns
}

// ---- chats, mail, topics and the DHT ------------------------------------------------------------

async function chat(deployment: Deployment, users = 2): Promise<Measurement> {
  const { server, relayOnly } = deployment.setup
  const app = server === 'partyserver' ? server : 'chat'
  const expectedPath = app === 'chat' && !relayOnly ? 'direct' : 'relay'
  const paths: string[] = []

  await warmUp(deployment, app, 2)
  const measurement = await measureVisit(deployment, app, users, async (tabs) => {
    const sent = await takeTurns(deployment, tabs, (tab) => tab.evaluate(({ send }) => send()))
    for (const tab of tabs) {
      paths.push(...(await tab.evaluate((page) => page.paths)))
    }

    check(paths.length === sent * (users - 1), `${sent} messages had ${paths.length} deliveries`)
  })

  const share = paths.filter((path) => path === expectedPath).length / paths.length
  return { ...measurement, ...(share < 1 && { note: `${Math.floor(100 * share)}% direct` }) }
}

const idOf = (tab: Tab<'mail' | 'dht'>) => tab.evaluate(({ id }) => id)
const sendMail = (tab: Tab<'mail'>, to: string) => tab.evaluate(({ send }, id) => send(id), to)

async function checkMail(tabs: readonly Tab<'mail'>[], sent: number): Promise<void> {
  let count = 0
  for (const tab of tabs) {
    count += await tab.evaluate(({ received }) => received.length)
  }

  check(count === sent, `${count} of ${sent} messages arrived`)
}

async function onlineMail(deployment: Deployment): Promise<Measurement> {
  await warmUp(deployment, 'mail', 2)
  return measureVisit(deployment, 'mail', 2, async (tabs) => {
    const sent = await takeTurns(deployment, tabs, async (tab, to) => sendMail(tab, await idOf(to)))
    await checkMail(tabs, sent)
  })
}

/** Two users are never online together. Each visit finds the other's messages and receipts. */
async function offlineMail(deployment: Deployment): Promise<Measurement> {
  const [first = '', second = ''] = await Promise.all(
    (await arrive(deployment, 'mail', 2)).map(idOf),
  )
  await deployment.leave()

  for (const [user, to] of Object.entries({ 'user-0': second, 'user-1': first })) {
    const tab = await deployment.open('mail', user)
    for (let sent = 0; sent < OFFLINE_MAILS_PER_VISIT; sent++) {
      await sendMail(tab, to)
      await sleep(MOMENT_MS)
    }

    await deployment.leave()
  }

  return measureVisit(deployment, 'mail', 1, async (tabs) => {
    const periodMs = deployment.stage.visitMs / OFFLINE_MAILS_PER_VISIT
    await takeTurns(deployment, tabs, (tab) => sendMail(tab, second), periodMs)
    await checkMail(tabs, OFFLINE_MAILS_PER_VISIT)
  })
}

async function firstVisit(deployment: Deployment): Promise<Measurement> {
  await deployment.open('mail', 'someone-else')
  await sleep(MOMENT_MS)
  await deployment.leave()

  const before = await deployment.edge.controls.meters()
  const measurement = await measureVisit(deployment, 'mail', 1, () => sleep(REST_MS))
  const storedBytes = measurement.meters.storedBytes - before.storedBytes

  return { ...measurement, units: 1, note: `${Math.round(storedBytes / 1_000)} kB stored` }
}

async function topic(deployment: Deployment): Promise<Measurement> {
  await warmUp(deployment, 'topic')
  return measureVisit(deployment, 'topic', 2, (tabs) => stayIdle(tabs, deployment.stage.visitMs))
}

async function dht(deployment: Deployment): Promise<Measurement> {
  const publish = (tab: Tab<'dht'>) => tab.evaluate((page) => page.publish())
  const earlier = await deployment.open('dht', 'someone-else')
  for (let count = 0; count < EARLIER_PUBLICATIONS; count++) {
    await publish(earlier)
    await sleep(1_000)
  }

  await deployment.leave()

  return measureVisit(deployment, 'dht', 2, async (tabs) => {
    await Promise.all(tabs.map(publish))
    await takeTurns(deployment, tabs, async (tab, publisher) =>
      tab.evaluate(({ read }, id) => read(id), await idOf(publisher)),
    )
  })
}

// ---- a team chat --------------------------------------------------------------------------------

const TEAM_SIZE = 5
/** Each user has eight channels, and conversations with two colleagues. */
const FEEDS_PER_USER = 10
/** With this many from each user, a channel has more than the page with which it opens. */
const EARLIER_POSTS = 11

async function teamChat(deployment: Deployment): Promise<Measurement> {
  const lastNumbers = new Map<string, number>()
  const readCounts = (tab: Tab<'team'>) => tab.evaluate((page) => page.readCounts())
  const moveOn = (tab: Tab<'team'>) => tab.evaluate((page) => page.moveOn())
  const post = async (tab: Tab<'team'>) => {
    const [id, number] = await tab.evaluate((page) => page.post())
    lastNumbers.set(id, Math.max(number, lastNumbers.get(id) ?? 0))
  }

  // An earlier visit starts the conversations, and writes the history.
  const earlier = await arrive(deployment, 'team', TEAM_SIZE)
  for (const [index, tab] of earlier.entries()) {
    await tab.evaluate((page, to) => page.startConversation(to), `user-${(index + 1) % TEAM_SIZE}`)
  }

  const writeHistory = async (tab: Tab<'team'>) => {
    while ((await readCounts(tab)).length < FEEDS_PER_USER) {
      await sleep(MOMENT_MS)
    }

    for (let feed = 0; feed < FEEDS_PER_USER; feed++) {
      await Promise.all(Array.from({ length: EARLIER_POSTS }, () => post(tab)))
      await moveOn(tab)
    }
  }

  await Promise.all(earlier.map(writeHistory))
  await sleep(2 * MOMENT_MS) // The last batches of edits are saved.
  await deployment.leave()
  await sleep(MOMENT_MS)
  await deployment.edge.controls.advance(CLEAN_UP_MS)

  return measureVisit(deployment, 'team', TEAM_SIZE, async (tabs) => {
    let turn = 0
    await takeTurns(deployment, tabs, async (tab) => {
      await post(tab)

      // Each user moves on after every second post.
      if (Math.floor(turn++ / TEAM_SIZE) % 2 === 1) {
        await moveOn(tab)
      }
    })

    for (const tab of tabs) {
      const current = (await readCounts(tab)).filter(([id, count]) => count === lastNumbers.get(id))
      check(current.length === FEEDS_PER_USER, `only ${current.length} feeds are up to date`)
    }
  })
}

// ---- typing -------------------------------------------------------------------------------------

/** People write in bursts, and sometimes stop to think. This makes about 30 words a minute. */
const TYPING = {
  keyMs: [100, 300],
  burstKeys: [10, 70],
  pauseMs: [1_000, 5_000],
  thoughtMs: [10_000, 40_000],
  burstsPerThought: 5,
} as const

/** The users of one document write for a whole visit. After each thought, the next one goes on. */
async function write({ stage }: Deployment, tabs: readonly Tab<'document'>[], seed = 1) {
  const random = seeded(seed)
  const between = ([min, max]: readonly [number, number]) => min + random() * (max - min)
  const endMs = Date.now() + stage.visitMs
  let typed = 0

  for (let burst = 0; Date.now() < endMs; burst++) {
    const typist = tabs[Math.floor(burst / TYPING.burstsPerThought) % tabs.length]
    const delaysMs = Array.from({ length: between(TYPING.burstKeys) }, () => between(TYPING.keyMs))
    await typist?.evaluate(({ type }, delays) => type(delays), delaysMs)
    typed += delaysMs.length

    const stopsToThink = (burst + 1) % TYPING.burstsPerThought === 0
    const pauseMs = between(stopsToThink ? TYPING.thoughtMs : TYPING.pauseMs)
    await sleep(Math.max(0, Math.min(pauseMs, endMs - Date.now())))
  }

  await sleep(MOMENT_MS)
  for (const tab of tabs) {
    const length = await tab.evaluate(({ text }) => text.length)
    check(length === typed, `a user sees ${length} of ${typed} characters`)
    await tab.evaluate(({ sync }) => sync())
  }
}

async function typing(deployment: Deployment, users: number): Promise<Measurement> {
  await warmUp(deployment, 'document', users)
  return measureVisit(deployment, 'document', users, (tabs) => write(deployment, tabs))
}

/**
 * Finds out how fast pupils who each write a new document use up the allowance of their address.
 */
async function schoolClass(deployment: Deployment): Promise<Measurement> {
  const tabs: Tab<'document'>[] = []
  for (let pupil = 0; pupil < PUPILS; pupil++) {
    tabs.push(await deployment.open('document', `pupil-${pupil}`, `essay-${pupil}`))
    await sleep(MOMENT_MS)
  }

  const openingRows = await deployment.chargedRows()
  const [{ rows, afterMs }] = await Promise.all([
    watchSpending(deployment, openingRows),
    ...tabs.map((tab, pupil) => write(deployment, [tab], 1 + pupil)),
  ])
  check(rows > openingRows, 'the visit was too short to show what typing is charged')

  return {
    meters: await deployment.edge.controls.meters(),
    openingRows: openingRows / PUPILS,
    chargedRows: rows - openingRows,
    units: (PUPILS * afterMs) / HOUR_MS,
  }
}

/**
 * The edge draws from an allowance in advance, so only a draw shows that the earlier ones have been
 * spent. Resolves to the time of the visit's last draw, and to the rows that were charged before it.
 */
async function watchSpending(deployment: Deployment, openingRows: number) {
  const startMs = Date.now()
  let spent = { rows: openingRows, afterMs: 0 }
  let rows = openingRows

  while (Date.now() + CHARGES_POLL_MS < startMs + deployment.stage.visitMs) {
    const afterMs = Date.now() - startMs
    await sleep(CHARGES_POLL_MS)

    const rowsNow = await deployment.chargedRows()
    if (rowsNow > rows) {
      spent = { rows, afterMs }
      rows = rowsNow
    }
  }

  return spent
}

// ---- doing nothing ------------------------------------------------------------------------------

type IdleApp = 'chat' | 'document' | 'mail' | 'topic'

async function stayIdle(tabs: readonly Tab<IdleApp>[], durationMs: number): Promise<void> {
  await sleep(durationMs)

  for (const tab of tabs) {
    check(await tab.evaluate(({ isOnline }) => isOnline()), 'a tab has gone offline')
  }
}

async function openTabs(deployment: Deployment, app: IdleApp, users: number): Promise<Measurement> {
  const watchMs = IDLE_WATCH_PER_VISIT * deployment.stage.visitMs
  const tabs = await arrive(deployment, app, users)
  await sleep(SETTLE_MS - REST_MS)

  const units = (users * watchMs) / DAY_MS
  const measurement = await measure(deployment, units, () => stayIdle(tabs, watchMs))
  const { pings, socketMessages } = measurement.meters
  check(pings + socketMessages > 0, 'the meters have seen no sign of the tabs')

  return measurement
}

async function dashboard(deployment: Deployment): Promise<Measurement> {
  const { newPage, visitMs } = deployment.stage
  await warmUp(deployment, 'chat')

  await using page = await newPage()
  await page.emulateMedia({ reducedMotion: 'reduce' })
  await page.goto(`${deployment.edge.gateway.newUrl()}/#network`)

  const measurement = await measure(deployment, visitMs / HOUR_MS, () => sleep(visitMs))
  const requests = await deployment.edge.controls.requests()
  check(
    requests.some(({ path, status }) => path.includes('/network/') && status === 200),
    'the dashboard has loaded no metrics',
  )

  return measurement
}

async function idle(deployment: Deployment): Promise<Measurement> {
  const { controls } = deployment.edge
  await warmUp(deployment, 'chat')
  await sleep(MOMENT_MS)
  await controls.advance(WIND_DOWN_MS)

  await controls.resetMeters()
  await controls.advance(DAY_MS)
  return { meters: await controls.meters(), chargedRows: 0, units: 1 }
}

// ---- the list -----------------------------------------------------------------------------------

function visit(title: string, run: Scenario['run'], setup: Setup = {}): Scenario {
  return { title, unit: 'user-hour', run, ...setup }
}

function allDay(title: string, app: IdleApp, users: number): Scenario {
  return { title, unit: 'tab-day', run: (deployment) => openTabs(deployment, app, users) }
}

/** They start in this order, so the longest come first. */
export const SCENARIOS = {
  'tab-alone': allDay('A room, alone', 'chat', 1),
  'tab-room': allDay('A room of two', 'chat', 2),
  'tab-document': allDay('A document of two', 'document', 2),
  'tab-mail': allDay('Mail', 'mail', 1),
  team: visit('A team chat with logins, channels and history', teamChat, { server: 'handler' }),
  chat: visit('A chat of two', chat),
  partyserver: visit('A chat of two on plain partyserver', chat, { server: 'partyserver' }),
  relayed: visit('A chat of two, relayed', chat, { relayOnly: true }),
  'chat-cold': visit('A chat of two, in a new isolate at each wake', chat, {
    isolatePerWake: true,
  }),
  'relayed-cold': visit('A chat of two, relayed, in a new isolate at each wake', chat, {
    relayOnly: true,
    isolatePerWake: true,
  }),
  tokens: visit('A chat of two, with tokens', chat, { server: 'tokens' }),
  hook: visit('A chat of two, with a hook', chat, { server: 'hook' }),
  'hook-expiry': visit('A chat of two, with a hook that sets an expiry', chat, {
    server: 'hook-with-expiry',
  }),
  'chat-ten': visit('A chat of ten', (deployment) => chat(deployment, 10)),
  document: visit('A document of two', (deployment) => typing(deployment, 2)),
  'document-logins': visit(
    'A document of two, with logins',
    (deployment) => typing(deployment, 2),
    { server: 'logins' },
  ),
  typist: visit('A lone typist', (deployment) => typing(deployment, 1)),
  mail: visit('Mail between online users', onlineMail),
  'mail-logins': visit('Mail between online users, with logins', onlineMail, { server: 'logins' }),
  'mail-offline': visit('Mail to offline users', offlineMail),
  topic: visit('An idle topic', topic),
  dht: visit('The DHT', dht),
  class: { title: 'A class', unit: 'typing-hour', sharesAddress: true, run: schoolClass },
  'first-visit': { title: 'A first visit with mail', unit: 'user', run: firstVisit },
  dashboard: { title: 'A dashboard tab', unit: 'hour', run: dashboard },
  idle: { title: 'An idle deployment', unit: 'day', run: idle },
} satisfies Record<string, Scenario>

export type ScenarioName = keyof typeof SCENARIOS
