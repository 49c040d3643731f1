// Compares the same small chat written with Waypost, PeerJS, Trystero and PartyKit (see pages/).

import {
  type Benchmark,
  byName,
  caveatsOf,
  inTurns,
  progress,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
} from './benchmark.ts'
import { measureDocumentScripts } from './documents.ts'
import { BROADBAND, LOCAL_NETWORK, SAME_MACHINE, SLOW_4G } from './internet.ts'
import type { Conditions } from './network.ts'
import { loadedBytes, SCRIPT_COUNTED_MS, weighPage } from './site.ts'
import { slowCpuCaveat } from './slow-cpu.ts'
import { type Guest, type Hosts, openHosts, type Setup } from './visits.ts'

const LIBRARIES = [WAYPOST, 'PeerJS', 'Trystero', 'PartyKit'] as const
type Library = (typeof LIBRARIES)[number]

/** By default, PeerJS requests an id from its server. A page that brings one saves that request. */
const OWN_ID = 'PeerJS with its own id'

const GUESTS = {
  [WAYPOST]: { library: WAYPOST },
  PeerJS: { library: 'PeerJS' },
  [OWN_ID]: { library: 'PeerJS', query: { ownId: 'yes' } },
  Trystero: { library: 'Trystero' },
  PartyKit: { library: 'PartyKit' },
} as const satisfies Record<string, Guest>

/** A library that has no answer after this long counts as unable to connect. */
const PATIENCE_MS = 10_000

const NATIVE = LIBRARIES.map((library) => ({ library }))
const FALLBACK = { library: WAYPOST, lacksNativeAlgorithms: true } as const

function openChats(
  stack: AsyncDisposableStack,
  conditions: Conditions,
  setups: readonly Setup<Library>[],
): Promise<Hosts<Library>> {
  return openHosts(stack, { app: 'chat', setups, conditions })
}

interface Times {
  readonly answerMs: number
  readonly directMs?: number
}

async function timeVisit(hosts: Hosts<Library>, guest: Guest<Library>): Promise<Times> {
  await using visit = await hosts.visit(guest)
  const answerMs = await visit.timeOf('answered')

  const canConnectDirectly = guest.library !== 'PartyKit' && !guest.isUdpBlocked
  return canConnectDirectly ? { answerMs, directMs: await visit.timeOf('direct') } : { answerMs }
}

/**
 * Checks that the libraries without a relay get no answer, which also proves that UDP is blocked.
 */
async function confirmNoAnswerWithoutUdp(hosts: Hosts<Library>): Promise<string[]> {
  progress.show('trying PeerJS and Trystero without UDP')
  const libraries = ['PeerJS', 'Trystero'] as const
  await using stack = new AsyncDisposableStack()
  const answers: Promise<Library>[] = []

  for (const library of libraries) {
    const visit = stack.use(await hosts.visit({ library, isUdpBlocked: true }))
    answers.push(visit.timeOf('answered').then(() => library))
  }

  // A library that reports an error has no answer either.
  const firstAnswered = Promise.any(answers).catch(() => undefined)
  const answered = await Promise.race([firstAnswered, sleep(PATIENCE_MS)])
  if (answered !== undefined) {
    throw new Error(`${answered} got an answer although UDP should be blocked`)
  }

  return [...libraries]
}

/**
 * All of the laptop's rows come from the same runs, so the competitors need only one visit each.
 */
export const laptop: Benchmark = {
  name: 'laptop',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const hosts = await openChats(stack, BROADBAND, [...NATIVE, FALLBACK])
    const guests = {
      ...GUESTS,
      fallback: FALLBACK,
      blocked: { library: WAYPOST, isUdpBlocked: true },
    } as const

    const names = Object.keys(guests) as (keyof typeof guests)[]
    const results = await inTurns(names, rounds, (name) => timeVisit(hosts, guests[name]))
    const unable = await confirmNoAnswerWithoutUdp(hosts)

    const { fallback, blocked, ...ordinary } = results
    const withoutUdp = {
      [WAYPOST]: blocked,
      'Waypost with UDP': ordinary[WAYPOST],
      PartyKit: ordinary.PartyKit, // It never uses UDP.
    }

    const answerOf = ({ answerMs }: Times) => answerMs
    const shared = { unit: 'ms', caveats: caveatsOf(hosts.internet.caveat) }

    return [
      {
        name: 'laptop/answer',
        title: 'First answer on a laptop',
        samples: samplesOf(ordinary, answerOf),
        goals: [{ max: 0.65, relativeTo: 'PeerJS' }],
        ...shared,
      },
      {
        name: 'laptop/fallback',
        title: 'First answer on a laptop, without native algorithms',
        samples: samplesOf({ ...ordinary, [WAYPOST]: fallback }, answerOf),
        goals: [{ max: 0.8, relativeTo: 'PeerJS' }],
        ...shared,
      },
      {
        name: 'laptop/direct',
        title: 'Direct link on a laptop',
        samples: samplesOf(ordinary, ({ directMs }) => directMs),
        goals: [{ max: 1.06, relativeTo: 'PeerJS' }],
        ...shared,
      },
      {
        name: 'laptop/udp-blocked',
        title: 'First answer with UDP blocked and no TURN server',
        samples: samplesOf(withoutUdp, answerOf),
        unable,
        // The goal is a tie, which a limit of exactly 1 would miss in half of all measurements.
        goals: [{ max: 1.05, relativeTo: 'Waypost with UDP' }],
        ...shared,
      },
    ]
  },
}

export const slowPhone: Benchmark = {
  name: 'phone',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const setups = LIBRARIES.map((library) => ({ library, lacksNativeAlgorithms: true }))
    const hosts = await openChats(stack, SLOW_4G, setups)
    const names = Object.keys(GUESTS) as (keyof typeof GUESTS)[]
    const samples = await inTurns(names, rounds, async (name) => {
      const guest = { ...GUESTS[name], isSlow: true, lacksNativeAlgorithms: true }
      await using visit = await hosts.visit(guest)
      return await visit.timeOf('answered')
    })

    return [
      {
        name: 'phone/answer',
        title: 'First answer on a slow phone',
        unit: 'ms',
        samples,
        goals: [
          { max: 0.95, relativeTo: 'PeerJS' },
          { max: 0.95, relativeTo: 'Trystero' },
        ],
        caveats: caveatsOf(hosts.internet.caveat, slowCpuCaveat),
      },
    ]
  },
}

/** Between nearby peers, the detour through the relay is longer than WebRTC's handshake. */
export const localNetwork: Benchmark = {
  name: 'local-network',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const hosts = await openChats(stack, LOCAL_NETWORK, NATIVE)
    const visits = await inTurns(LIBRARIES, rounds, (library) => timeVisit(hosts, { library }))

    const row = (name: string, title: string, key: keyof Times): Row => ({
      name: `local-network/${name}`,
      title,
      unit: 'ms',
      samples: samplesOf(visits, (visit) => visit[key]),
      goals: [],
      caveats: caveatsOf(hosts.internet.caveat),
    })

    return [
      row('answer', 'First answer on one local network', 'answerMs'),
      row('direct', 'Direct link on one local network', 'directMs'),
    ]
  },
}

/** Sizes do not vary between visits, so one run is enough. */
export const script: Benchmark = {
  name: 'script',
  async run() {
    await using stack = new AsyncDisposableStack()
    const hosts = await openChats(stack, SAME_MACHINE, [...NATIVE, FALLBACK])
    const openChat = async (guest: Guest<Library>) => {
      const visit = stack.use(await hosts.visit(guest))
      await visit.timeOf('answered')
      return visit.page
    }

    const pages = await byName(LIBRARIES, (library) => openChat({ library }))
    const fallbackPage = await openChat(FALLBACK)

    progress.show('waiting for scripts that load later')
    await sleep(SCRIPT_COUNTED_MS)

    const all = {
      ...(await byName(LIBRARIES, async (name) => [await loadedBytes(pages[name])])),
      Ably: [await weighPage('chat-ably')],
      Liveblocks: [await weighPage('chat-liveblocks')],
    }
    const withFallback = { ...all, [WAYPOST]: [await loadedBytes(fallbackPage)] }

    const inKilobytes = (bytes: Row['samples']) => ({
      unit: 'kB',
      samples: samplesOf(bytes, (each) => each / 1_000),
    })

    return [
      {
        name: 'script/all',
        title: "All of a chat's scripts",
        ...inKilobytes(all),
        goals: [],
      },
      {
        name: 'script/fallback',
        title: "All of a chat's scripts, without native algorithms",
        ...inKilobytes(withFallback),
        goals: [],
      },
      ...(await measureDocumentScripts(stack)),
    ]
  },
}
