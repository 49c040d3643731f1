// Connects peers behind every ordered pair of NAT types without TURN, both from Node to Node and
// between Node and Chromium. Six pairs are tested in parallel.

import type { Page } from 'playwright-core'
import type { Transport } from '../../../client/node.ts'
import { edge, type Lab, within } from '../../nat/lab.ts'
import { canBeDirect, DETECTED_AS, enter, TYPES } from '../../nat/pairs.ts'
import { type Agent, startAgent } from './agent.ts'

type Type = (typeof TYPES)[number]
type Print = (line: string) => void

interface Outcome {
  readonly transport: Transport
  readonly talkMs: number
  readonly directMs: number
}

interface Matrix {
  readonly title: string
  expected(first: Type, second: Type): Transport
  meet(first: Type, second: Type, room: string, waitMs: number): Promise<Outcome>
}

/**
 * Timeout for a pair to connect directly. A pair that cannot connect directly is observed only for
 * WATCHED_MS.
 */
const DIRECT_WITHIN_MS = 14_000
const WATCHED_MS = 4_000

/**
 * Returns the transport that two Node peers should use. The emulated cone NATs accept incoming TCP
 * only from addresses to which the host has already sent packets.
 */
function betweenNodes(one: Type, other: Type): Transport {
  if (one === 'public' || other === 'public') {
    return 'tcp'
  }

  if (one !== 'symmetric' && other !== 'symmetric') {
    return 'tcp-punched'
  }

  return withBrowser(one, other)
}

const withBrowser = (one: Type, other: Type) => (canBeDirect(one, other) ? 'webrtc' : 'relay')

export async function nodePairs(lab: Lab, print: Print): Promise<string[]> {
  const agents = new Map(
    TYPES.flatMap((type) =>
      ['a', 'b'].map((end) => [`${type}-${end}`, startAgent(within(`${type}-${end}`))]),
    ),
  )

  const agent = (type: Type, end: string) => agents.get(`${type}-${end}`) as Agent

  const detected = new Map<Type, string | undefined>()
  const meetNode: Matrix['meet'] = async (first, second, room, waitMs) => {
    const [there, joiner] = [agent(first, 'a'), agent(second, 'b')]
    const id = await enterNode(there, room)
    const outcome = await timed(joiner, waitMs, () =>
      enterNode(joiner, room).then(() => joiner('say', id, room)),
    )
    detected.set(first, (await there('nat')).type)
    await Promise.all([there('close'), joiner('close')])

    return outcome
  }

  // A process needs several times as much CPU time for its first link. Twelve of them together can
  // outlast TCP's head start, so that WebRTC wins. These first meetings are therefore not judged.
  await Promise.all(TYPES.map((type) => meetNode(type, type, `warm-up ${type}`, WATCHED_MS)))

  const faults = await play(print, {
    title: 'Node joins Node',
    expected: betweenNodes,
    meet: meetNode,
  })

  for (const [type, nat] of detected) {
    print(`Node behind ${type} reports ${nat}`)
    if (nat !== DETECTED_AS[type]) {
      faults.push(`Node behind ${type} reports ${nat}`)
    }
  }

  const pages = new Map<Type, Page>()
  for (const type of TYPES) {
    pages.set(type, await lab.page(`${type}-b`))
  }

  for (const isNodeFirst of [true, false]) {
    const meet: Matrix['meet'] = (first, second, room, waitMs) => {
      const [node, page] = [
        agent(isNodeFirst ? first : second, 'a'),
        pages.get(isNodeFirst ? second : first) as Page,
      ]

      return meetPage(node, page, isNodeFirst, room, waitMs)
    }

    const title = isNodeFirst ? 'Chromium joins Node' : 'Node joins Chromium'
    faults.push(...(await play(print, { title, expected: withBrowser, meet })))
  }

  return faults
}

async function enterNode(agent: Agent, room: string): Promise<string> {
  const id = await agent('connect', edge)
  await agent('join', room)
  return id
}

async function meetPage(
  node: Agent,
  page: Page,
  isNodeFirst: boolean,
  room: string,
  waitMs: number,
): Promise<Outcome> {
  const to = await (isNodeFirst ? enterNode(node, room) : enter(page, room))
  const outcome = await timed(node, waitMs, async () => {
    if (!isNodeFirst) {
      return enterNode(node, room).then(() => node('say', to, room))
    }

    await enter(page, room)
    return page.evaluate((to) => here.room.channel('chat').send('hello', { to }), to)
  })

  await Promise.all([node('close'), page.evaluate(() => here.waypost.close())])
  return outcome
}

async function timed(agent: Agent, waitMs: number, talk: () => Promise<unknown>): Promise<Outcome> {
  const startMs = Date.now()
  await talk()
  const talkMs = Date.now() - startMs

  return { talkMs, transport: await agent('transport', waitMs), directMs: Date.now() - startMs }
}

async function play(print: Print, { title, expected, meet }: Matrix): Promise<string[]> {
  const faults: string[] = []
  const cells = new Map<string, string>()

  for (const round of TYPES.keys()) {
    const meetings = TYPES.map(async (first, i) => {
      const second = TYPES[(i + round) % TYPES.length] as Type
      const [wanted, room] = [expected(first, second), `${title} ${first} ${second}`]
      const waitMs = wanted === 'relay' ? WATCHED_MS : DIRECT_WITHIN_MS
      const { transport, talkMs, directMs } = await meet(first, second, room, waitMs)
      const [talk, direct] = [talkMs, directMs].map((ms) => (ms / 1_000).toFixed(1))
      cells.set(
        `${first} ${second}`,
        transport === 'relay' ? `${talk}; relay` : `${talk}; ${transport} ${direct}`,
      )

      // A TCP simultaneous open can finish before the ordinary connection to a public peer does, so
      // accept either transport.
      if (transport !== wanted && !(wanted === 'tcp' && transport === 'tcp-punched')) {
        faults.push(`${room}: ${transport}, not ${wanted}`)
      }
    })

    await Promise.all(meetings)
  }

  print(
    `\n${title}\n\n| joins ↓ was there → | ${TYPES.join(' | ')} |\n|${' --- |'.repeat(TYPES.length + 1)}`,
  )

  for (const second of TYPES) {
    print(
      `| **${second}** | ${TYPES.map((first) => cells.get(`${first} ${second}`)).join(' | ')} |`,
    )
  }

  return faults
}
