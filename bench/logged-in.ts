// Times the visits of a logged-in user to a team's chat (pages/team.ts), in the company of
// test/company. The baseline is a plain partyserver chat that checks a token and stores its
// history.

import { Company } from '../test/company/company.ts'
import { FULL_SIZE, range, type Size, USER, writeHistory } from '../test/company/history.ts'
import { packPackage } from '../test/support/setup/built-package.ts'
import {
  type Benchmark,
  caveatsOf,
  type Effort,
  inTurns,
  progress,
  QUICK,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { type NewPage, openProfile, removeNativeAlgorithms } from './browser.ts'
import { createFront } from './front.ts'
import { BROADBAND, type Internet, openInternet, SLOW_4G } from './internet.ts'
import type { Stage } from './pages/team.ts'
import { buildPages } from './site.ts'
import { slowCpuCaveat, slowDown } from './slow-cpu.ts'
import { startCompetitor, startEdge } from './stage.ts'

const WITH_SIDEBAR = 'With the sidebar'
const PAGES = {
  [WAYPOST]: 'team-waypost',
  [WITH_SIDEBAR]: 'team-sidebar',
  PartyKit: 'team-partykit',
} as const
type Contestant = keyof typeof PAGES

const DEVICES = [
  { name: 'laptop', title: 'a laptop', conditions: BROADBAND, isSlow: false },
  { name: 'phone', title: 'a slow phone', conditions: SLOW_4G, isSlow: true },
] as const
type Device = (typeof DEVICES)[number]

/** A full page of posts. */
const POSTS = 50
const SENTENCE = 'The release is planned for Thursday, unless the review finds something.'
const CHANNELS_OF_NEW_USER = 8
const QUICK_SIZE = { ...FULL_SIZE, documents: 4, unopenedDocuments: 2, conversations: 2, cards: 2 }

const VISIT_MS_MAX = 180_000
/** Time for a new tab to finish starting, and for a page to store what it has received. */
const SETTLE_MS = { before: 400, after: 2_000 }

type Times = Partial<Record<Stage, number>>

interface Visit {
  readonly contestant: Contestant
  readonly auth: string
  /** What the sidebar must list. */
  readonly sidebar: Pick<Size, 'channels' | 'conversations'>
}

/** The two servers, and the channel that each of them has. */
class Servers {
  readonly company: Company
  readonly partyPort: number
  #posts = 0

  private constructor(company: Servers['company'], partyPort: number) {
    this.company = company
    this.partyPort = partyPort
  }

  static async start(stack: AsyncDisposableStack): Promise<Servers> {
    const company = await Company.start(stack, packPackage().tarball, async (_sdk, secrets) => ({
      url: `http://127.0.0.1:${await startEdge(stack, [], secrets)}/edge`,
    }))

    return new Servers(company, await startCompetitor(stack, 'PartyKit'))
  }

  /** Adds a post to both channels, and resolves to its text. */
  async post(): Promise<string> {
    const post = { text: `${++this.#posts}. ${SENTENCE}` }
    await this.company.backend.post('team', 'general', post)

    const party = `http://127.0.0.1:${this.partyPort}`
    const token = await (await fetch(`${party}/api/login?user=server`)).text()
    const init = { method: 'POST', body: JSON.stringify(post) }
    await fetch(`${party}/parties/team/general?token=${token}`, init)

    return post.text
  }
}

/** One device's way to the servers. */
class Scene {
  readonly #servers: Servers
  readonly #device: Device
  readonly #internet: Internet
  readonly #addresses: Record<'ours' | 'theirs', string>

  private constructor(
    servers: Servers,
    device: Device,
    internet: Internet,
    addresses: Record<'ours' | 'theirs', string>,
  ) {
    this.#servers = servers
    this.#device = device
    this.#internet = internet
    this.#addresses = addresses
  }

  static async open(stack: AsyncDisposableStack, servers: Servers, device: Device) {
    const internet = await openInternet(stack, device.conditions)
    const expose = async (port: number, apiPort?: number) =>
      (await internet.expose(await createFront(stack, port, apiPort))).guest

    const { edge, origin } = servers.company
    const portOf = (url: string) => Number(new URL(url).port)

    return new Scene(servers, device, internet, {
      ours: await expose(portOf(edge.url), portOf(origin)),
      theirs: await expose(servers.partyPort),
    })
  }

  async openProfile(stack: AsyncDisposableStack): Promise<NewPage> {
    return openProfile(stack, await this.#internet.launchOptions('guest'))
  }

  /** Opens the chat in a new tab. Each visit finds a post that the user has not seen. */
  async visit(newTab: NewPage, { contestant, auth, sidebar }: Visit): Promise<Times> {
    const query = new URLSearchParams({
      auth,
      newest: await this.#servers.post(),
      channels: `${sidebar.channels}`,
      conversations: `${sidebar.conversations}`,
    })

    await using stack = new AsyncDisposableStack()
    const tab = stack.use(await newTab())
    await sleep(SETTLE_MS.before)

    if (this.#device.isSlow) {
      await tab.addInitScript(removeNativeAlgorithms)
      stack.use(await slowDown(tab))
    }

    const address = this.#addresses[contestant === 'PartyKit' ? 'theirs' : 'ours']
    await tab.goto(`https://${address}/${PAGES[contestant]}/?${query}`)

    const timeOf = (stage: Stage) => {
      const time = tab.evaluate((stage) => reachedAtMs[stage], stage)
      return within(VISIT_MS_MAX, `waiting for '${stage}' with ${contestant}`, time)
    }

    const times = { shown: await timeOf('shown'), online: await timeOf('online') }
    const rest = contestant === WITH_SIDEBAR && { sidebar: await timeOf('sidebar') }
    await sleep(SETTLE_MS.after)

    return { ...times, ...rest }
  }

  toRow(name: string, title: string, samples: Row['samples']): Row {
    const { name: device, title: deviceTitle, isSlow } = this.#device

    return {
      name: `logged-in/${device}/${name}`,
      title: `On ${deviceTitle}, ${title}`,
      unit: 'ms',
      samples,
      goals: [],
      caveats: caveatsOf(this.#internet.caveat, isSlow ? slowCpuCaveat : undefined),
    }
  }
}

const STAGE_TITLES = {
  shown: 'shows posts',
  online: 'is online',
  sidebar: 'has its sidebar online',
} as const

async function measureNewUsers(scene: Scene, { rounds }: Effort): Promise<Row[]> {
  const visitTwice = async (contestant: Contestant) => {
    const user = `user-${crypto.randomUUID()}`
    const auth = contestant === 'PartyKit' ? `/api/login?user=${user}` : Company.authPath(user)
    const visit: Visit = {
      contestant,
      auth,
      sidebar: { channels: CHANNELS_OF_NEW_USER, conversations: 0 },
    }

    await using stack = new AsyncDisposableStack()
    const newTab = await scene.openProfile(stack)
    return { first: await scene.visit(newTab, visit), return: await scene.visit(newTab, visit) }
  }

  const results = await inTurns(Object.keys(PAGES) as Contestant[], rounds, visitTwice)

  return (['first', 'return'] as const).flatMap((visit) =>
    (['shown', 'online'] as const).map((stage) => {
      const samples = samplesOf(results, (times) => times[visit][stage])
      return scene.toRow(`${visit}-${stage}`, `a ${visit} visit ${STAGE_TITLES[stage]}`, samples)
    }),
  )
}

async function measureActiveUser(scene: Scene, { rounds }: Effort, size: Size): Promise<Row[]> {
  await using stack = new AsyncDisposableStack()
  const newTab = await scene.openProfile(stack)
  const visit = { contestant: WITH_SIDEBAR, auth: Company.authPath(USER), sidebar: size } as const

  progress.show("the most active user's first visit")
  await scene.visit(newTab, visit)
  const results = await inTurns([WAYPOST], rounds, () => scene.visit(newTab, visit))

  return (['shown', 'online', 'sidebar'] as const).map((stage) => {
    const title = `the most active user's return visit ${STAGE_TITLES[stage]}`
    return scene.toRow(
      `active-${stage}`,
      title,
      samplesOf(results, (times) => times[stage]),
    )
  })
}

export const loggedIn: Benchmark = {
  name: 'logged-in',
  async run(effort) {
    await using stack = new AsyncDisposableStack()
    await buildPages(Object.values(PAGES))
    const servers = await Servers.start(stack)

    progress.show("writing the company's first year, which takes some minutes")
    const size = effort === QUICK ? QUICK_SIZE : FULL_SIZE
    await writeHistory(servers.company, size)
    for (const _ of range(POSTS)) {
      await servers.post()
    }

    const rows: Row[] = []
    for (const device of DEVICES) {
      await using network = new AsyncDisposableStack()
      const scene = await Scene.open(network, servers, device)

      // This comes first, and so warms up the servers for the others.
      const active = await measureActiveUser(scene, effort, size)
      rows.push(...(await measureNewUsers(scene, effort)), ...active)
    }

    return rows
  },
}
