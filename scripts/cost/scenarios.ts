// The scenarios that `npm run cost` measures. Most cover one session of ten users, from when they
// connect until the edge is idle again. Each scenario also checks that its work was done, so that a
// broken scenario cannot report a misleadingly low cost.

import { chromium } from 'playwright-core'
import type { Meters } from '../../cli/test-edge.ts'
import { openDocument } from '../../client/features/documents/index.ts'
import { findBrowser } from '../find-browser.mjs'
import type { Setup, Simulation } from './simulation.ts'

const USERS = Array.from({ length: 10 }, (_, number) => `user-${number}`)
/** Each user sends 50 messages an hour. */
const MESSAGE_EVERY_SECONDS = 72
/** Number of mail messages that each user sends per session, which adds up to 20 a day. */
const MAILS_PER_VISIT = 4
/** Time allowed after a session for the remaining reports and alarms that it causes. */
const WIND_DOWN_SECONDS = 600

export interface Measurement {
  readonly meters: Meters
  /** The amount of usage that was measured, in the scenario's unit (such as user-hours). */
  readonly units: number
  readonly note?: string
}

export interface Scenario extends Setup {
  readonly title: string
  readonly unit: 'user-hour' | 'user' | 'hour' | 'day'
  run(simulation: Simulation): Promise<Measurement>
}

const userHours = ({ visitSeconds }: Simulation) => (USERS.length * visitSeconds) / 3_600

function check(isTrue: boolean, problem: string): void {
  if (!isTrue) {
    throw new Error(`The measurement is invalid: ${problem}.`)
  }
}

/** Lets the edge create its tables, which happens once per deployment. */
async function warmUp(simulation: Simulation): Promise<void> {
  const waypost = await simulation.connect('first', true)
  await waypost.room('first').ready
  await simulation.run(5)
  await waypost.close()
  await simulation.skip(60)
}

async function visit(simulation: Simulation, work: () => Promise<void>): Promise<Meters> {
  await warmUp(simulation)
  return simulation.measure(async () => {
    await work()
    await simulation.skip(WIND_DOWN_SECONDS)
  })
}

/** Connects the users one after another, a few seconds apart. */
async function arrive<Result>(
  simulation: Simulation,
  users: readonly string[],
  enter: (user: string) => Promise<Result>,
) {
  const entered: Result[] = []
  for (const user of users) {
    entered.push(await enter(user))
    await simulation.run(3)
  }

  return entered
}

async function chat(simulation: Simulation): Promise<Measurement> {
  const paths: string[] = []
  let sent = 0
  const meters = await visit(simulation, async () => {
    const users = await arrive(simulation, USERS, async (user) => {
      const waypost = await simulation.connect(user)
      const room = await waypost.room('lobby', { presence: { name: user } }).ready
      const channel = room.channel('chat')
      channel.on('message', (_, { via }) => paths.push(via))

      return { waypost, channel }
    })

    await simulation.run(simulation.visitSeconds, async (second) => {
      const sender = users[(second % MESSAGE_EVERY_SECONDS) / 7]
      if (sender === undefined) {
        return
      }

      await sender.channel.send('A chat message of an ordinary length.')
      sent++
    })

    for (const { waypost } of users) {
      await waypost.close()
    }
  })

  check(
    paths.length === sent * (USERS.length - 1),
    `${sent} messages had ${paths.length} deliveries`,
  )
  const directPercent = Math.round(
    (100 * paths.filter((via) => via === 'direct').length) / paths.length,
  )

  return { meters, units: userHours(simulation), note: `${directPercent}% direct` }
}

async function documents(simulation: Simulation): Promise<Measurement> {
  const meters = await visit(simulation, async () => {
    const users = await arrive(simulation, USERS, async (user) => {
      const waypost = await simulation.connect(user)
      const room = await waypost.room('notes', { password: 'correct horse' }).ready
      return { waypost, notes: await openDocument(room).ready }
    })
    let typed = 0
    await simulation.run(simulation.visitSeconds, (second) => {
      // The users take turns, a minute each.
      const text = users[Math.floor(second / 60) % users.length]?.notes.doc.getText()
      text?.insert(text.length, 'word ')
      typed += 'word '.length
    })

    await simulation.run(15)

    for (const { waypost, notes } of users) {
      check(
        notes.doc.getText().length === typed && notes.saved === 'edge',
        'the edits did not reach everyone',
      )
      await waypost.close()
    }
  })

  return { meters, units: userHours(simulation) }
}

/**
 * Connects each user for the first time, which creates a persistent identity. Returns the users'
 * peer ids.
 */
function firstVisits(simulation: Simulation): Promise<string[]> {
  return arrive(simulation, USERS, async (user) => {
    await using waypost = await simulation.connect(user, true)
    await simulation.run(10)
    return waypost.id
  })
}

/** Half of the users are online at a time, and send mail to the offline half. */
async function mail(simulation: Simulation): Promise<Measurement> {
  const ids = await firstVisits(simulation)
  let received = 0
  const half = async (first: number, seconds: number) => {
    const users = await arrive(simulation, USERS.slice(first, first + 5), async (user) => {
      const waypost = await simulation.connect(user, true)
      waypost.channel('mail').on('message', () => void received++)
      return waypost
    })

    for (let round = 0; round < MAILS_PER_VISIT; round++) {
      for (const [at, waypost] of users.entries()) {
        await waypost.channel('mail').send('See you tomorrow.', { to: ids[5 - first + at] ?? '' })
      }

      await simulation.run(seconds / MAILS_PER_VISIT)
    }

    for (const waypost of users) {
      await waypost.close()
    }
  }

  await half(5, 20)
  const meters = await visit(simulation, async () => {
    for (const first of [0, 5]) {
      await half(first, simulation.visitSeconds)
    }
  })

  check(received === USERS.length * MAILS_PER_VISIT, `${received} messages arrived`)
  return { meters, units: userHours(simulation) }
}

async function newUsers(simulation: Simulation): Promise<Measurement> {
  const meters = await visit(simulation, async () => void (await firstVisits(simulation)))
  return {
    meters,
    units: USERS.length,
    note: `${Math.round(meters.storedBytes / (USERS.length + 1) / 1_000)} kB stored`,
  }
}

async function dashboard(simulation: Simulation): Promise<Measurement> {
  const seconds = Math.min(600, simulation.visitSeconds)
  await warmUp(simulation)

  const executablePath = await findBrowser()
  check(executablePath !== undefined, 'Chromium is not installed; `npm test` installs it')

  await using browser = await chromium.launch({
    executablePath: executablePath ?? '',
    args: ['--no-sandbox'],
  })
  const page = await browser.newPage({ reducedMotion: 'reduce' })
  await page.clock.install({ time: Date.now() })
  await page.goto(`${simulation.edge.url}/#network`)
  await page.waitForResponse((response) => response.url().includes('/network/') && response.ok())
  simulation.clocks.push((ms) => page.clock.fastForward(ms))
  await simulation.run(30)

  return { meters: await simulation.measure(() => simulation.run(seconds)), units: seconds / 3_600 }
}

async function idle(simulation: Simulation): Promise<Measurement> {
  await warmUp(simulation)
  await simulation.skip(WIND_DOWN_SECONDS)
  return { meters: await simulation.measure(() => simulation.skip(86_400)), units: 1 }
}

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  direct: { title: 'Chat over direct links', unit: 'user-hour', direct: true, run: chat },
  relayed: { title: 'Relayed chat', unit: 'user-hour', run: chat },
  'closed-direct': {
    title: 'Chat over direct links, closed edge',
    unit: 'user-hour',
    direct: true,
    closed: true,
    run: chat,
  },
  'closed-relayed': {
    title: 'Relayed chat, closed edge',
    unit: 'user-hour',
    closed: true,
    run: chat,
  },
  documents: { title: 'A shared document', unit: 'user-hour', direct: true, run: documents },
  mail: { title: 'Mail to offline users', unit: 'user-hour', run: mail },
  'new-users': { title: 'First visit with an identity', unit: 'user', run: newUsers },
  dashboard: { title: 'A dashboard tab', unit: 'hour', run: dashboard },
  idle: { title: 'An idle deployment', unit: 'day', run: idle },
}
