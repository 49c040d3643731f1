// Compares what a subscriber pays for a topic, with and without its mesh, for gossipsub, and for a
// partyserver that broadcasts.

import type { Page } from 'playwright-core'
import { type Audience, type Counts, observeTraffic } from './audience.ts'
import {
  type Benchmark,
  byName,
  type Goal,
  inTurns,
  median,
  progress,
  QUICK,
  type Row,
  samplesOf,
  sleep,
  together,
  WAYPOST,
} from './benchmark.ts'
import { type NewPage, openBrowser } from './browser.ts'
import { SAME_MACHINE } from './internet.ts'
import type {} from './pages/topic.ts'
import { loadedBytes, serveSite } from './site.ts'
import { openStage } from './stage.ts'

const CONTESTANTS = [WAYPOST, 'mesh', 'gossipsub', 'partyserver'] as const

/** A mesh reviews its links once a minute, and needs two or three reviews after a rush of joins. */
const PLANS = {
  full: { size: 30, settleMs: 180_000, idleMs: 20_000 },
  quick: { size: 14, settleMs: 5_000, idleMs: 2_000 },
}

const PAGES = 4
const JOIN_INTERVAL_MS = 300
const MESSAGE_BYTES = 100
const MESSAGE_INTERVAL_MS = 1_000
const MESSAGES_PER_RUN = 4
const DELIVERY_MS_MAX = 10_000

async function openPages(newPage: NewPage, url: string, size: number) {
  const pages: Page[] = []
  while (pages.length < PAGES) {
    const page = await newPage()
    await page.addInitScript(observeTraffic)
    await page.goto(url)
    pages.push(page)
  }

  for (let count = 0; count < size; count++) {
    await pages[count % PAGES]!.evaluate(() => addSubscriber())
    await sleep(JOIN_INTERVAL_MS)
  }

  const page = pages[0]!
  const audience: Audience = {
    publish: (length) => page.evaluate((length) => publishTime(length), length),
    async takeDeliveryTimesMs() {
      const times = pages.map((each) => each.evaluate(() => deliveryTimesMs.splice(0)))
      return (await Promise.all(times)).flat()
    },
    async count() {
      const all = await Promise.all(pages.map((each) => each.evaluate(() => countTraffic())))
      const total = (key: keyof Counts) => all.reduce((sum, counts) => sum + counts[key], 0)

      return {
        bytes: total('bytes'),
        framedBytes: total('framedBytes'),
        open: total('open'),
        created: total('created'),
      }
    },
  }

  return { ...audience, page }
}

async function openGossipsub(stack: AsyncDisposableStack, newPage: NewPage, size: number) {
  const { port } = stack.use(await serveSite(['topic-gossipsub']))
  const page = await newPage()
  await page.goto(`http://127.0.0.1:${port}/topic-gossipsub/`)

  const { openAudience } = await import(import.meta.resolve('./competitors/gossipsub-audience.ts'))
  const audience: Audience = await openAudience(stack, size)

  return { ...audience, page }
}

/** Publishes messages, checks that everyone else gets each, and returns the median delay. */
async function deliver(audience: Audience, size: number, messages: number): Promise<number> {
  for (let count = 0; count < messages; count++) {
    await Promise.all([audience.publish(MESSAGE_BYTES), sleep(MESSAGE_INTERVAL_MS)])
  }

  const expected = messages * (size - 1)
  const deadlineMs = performance.now() + DELIVERY_MS_MAX
  const timesMs = await audience.takeDeliveryTimesMs()

  while (timesMs.length < expected && performance.now() < deadlineMs) {
    await sleep(100)
    timesMs.push(...(await audience.takeDeliveryTimesMs()))
  }

  if (timesMs.length !== expected) {
    throw new Error(`there were ${timesMs.length} deliveries instead of ${expected}`)
  }

  return median(timesMs)
}

/** Returns what the work has added to the counts, and the connections that are open afterwards. */
async function countDuring(audience: Audience, work: () => Promise<unknown>): Promise<Counts> {
  const before = await audience.count()
  await work()
  const after = await audience.count()

  return {
    bytes: after.bytes - before.bytes,
    framedBytes: after.framedBytes - before.framedBytes,
    created: after.created - before.created,
    open: after.open,
  }
}

interface Quantity extends Omit<Row, 'goals'> {
  /** There is a row for each variant that is listed here. */
  readonly goals: { readonly edge?: Goal[]; readonly mesh?: Goal[] }
}

function toRows({ name, samples, goals, ...shared }: Quantity): Row[] {
  const { [WAYPOST]: edge, mesh, ...competitors } = samples

  return Object.entries(goals).map(([variant, goals]) => ({
    ...shared,
    name: `subscribers/${variant}/${name}`,
    samples: { [WAYPOST]: (variant === 'mesh' ? mesh : edge)!, ...competitors },
    goals,
  }))
}

async function measure({ size, settleMs, idleMs }: typeof PLANS.full, rounds: number) {
  await using stack = new AsyncDisposableStack()
  const { urlOf } = await openStage(stack, 'topic', [WAYPOST, 'PartyKit'], SAME_MACHINE)
  const newPage = await openBrowser(stack)

  progress.show('subscribing')
  const mesh = await openPages(newPage, urlOf(WAYPOST, 'guest', { mesh: '' }), size)
  const settling = sleep(settleMs)
  const audiences = {
    mesh,
    gossipsub: await openGossipsub(stack, newPage, size),
    [WAYPOST]: await openPages(newPage, urlOf(WAYPOST, 'guest'), size),
    partyserver: await openPages(newPage, urlOf('PartyKit', 'guest'), size),
  }

  progress.show('waiting for the mesh to settle')
  await settling

  const idle = await together(CONTESTANTS, 1, (name) =>
    countDuring(audiences[name], () => sleep(idleMs)),
  )

  // The first message wakes the server, and brings the publisher's certificate.
  await byName(CONTESTANTS, (name) => deliver(audiences[name], size, 1))

  const busy = await together(CONTESTANTS, rounds, (name) =>
    countDuring(audiences[name], () => deliver(audiences[name], size, MESSAGES_PER_RUN)),
  )
  const delaysMs = await inTurns(CONTESTANTS, rounds, (name) => deliver(audiences[name], size, 1))
  const scripts = await together(CONTESTANTS, 1, (name) => loadedBytes(audiences[name].page))

  return { idle, busy, delaysMs, scripts }
}

export const topicSubscribers: Benchmark = {
  name: 'subscribers',
  async run(effort) {
    const plan = effort === QUICK ? PLANS.quick : PLANS.full
    const { idle, busy, delaysMs, scripts } = await measure(plan, effort.rounds)
    const deliveries = MESSAGES_PER_RUN * (plan.size - 1)
    const belowGossipsub = { max: 1, relativeTo: 'gossipsub' }

    const quantities: Quantity[] = [
      {
        name: 'scripts',
        title: "A subscriber's scripts",
        unit: 'kB',
        samples: samplesOf(scripts, (bytes) => bytes / 1_000),
        goals: { edge: [{ max: 66 }], mesh: [] },
      },
      {
        name: 'connections',
        title: 'Its connections to other subscribers',
        unit: 'connections',
        samples: samplesOf({ ...idle, partyserver: [] }, ({ open }) => open / plan.size),
        goals: { edge: [], mesh: [{ max: 8 }] },
      },
      {
        name: 'new-connections',
        title: 'Those that it opens while the topic is idle',
        unit: 'connections',
        samples: samplesOf({ mesh: idle.mesh }, ({ created }) => created / plan.size),
        goals: { mesh: [{ max: 0 }] },
      },
      {
        name: 'idle',
        title: 'Its traffic while the topic is idle',
        unit: 'bytes/s',
        samples: samplesOf(
          { ...idle, partyserver: [] },
          ({ bytes }) => bytes / plan.size / (plan.idleMs / 1_000),
        ),
        goals: { edge: [], mesh: [] },
      },
      {
        name: 'bytes',
        title: 'Traffic for a delivery of 100 bytes',
        unit: 'bytes',
        samples: samplesOf(busy, ({ bytes }) => bytes / deliveries),
        goals: { edge: [{ max: 210 }], mesh: [belowGossipsub] },
      },
      {
        name: 'framed-bytes',
        title: "The same with WebRTC's framing",
        unit: 'bytes',
        samples: samplesOf(busy, ({ framedBytes }) => framedBytes / deliveries),
        goals: { mesh: [] },
      },
      {
        name: 'delay',
        title: 'A message reaches half of the subscribers',
        unit: 'ms',
        samples: delaysMs,
        goals: { edge: [], mesh: [] },
      },
    ]

    return quantities.flatMap(toRows)
  },
}
