// A random schedule of two peers in several rooms. At the end, one room is made reliable. All
// messages must then have arrived exactly once and in order, and new ones must arrive promptly.

import { identityFromSeed } from '../../protocol/core/identity/keys.ts'
import type { Lane } from '../../protocol/core/wire/frames.ts'
import { seededLatency } from './latency.ts'
import { type Conditions, GOOD_NETWORK, Network, POOR_NETWORK } from './network.ts'
import { type Person, RoomsOfTwo } from './rooms-of-two.ts'
import { World } from './simulator.ts'
import { toySuite } from './toy-suite.ts'

const BAD_NETWORK: Conditions = { lossShare: 0.25, duplicateShare: 0.1, jitterMs: 600 }
const LANES: readonly Lane[] = ['messages', 'streams', 'service']
/** After the faults end, all earlier messages must settle within this time. */
const SETTLED_MS = 90_000
/** Without faults, new messages are acknowledged within this time. */
const PATH_MS = 20_000

export interface Outcome {
  readonly hash: string
  readonly messages: number
  readonly settledMs: number
  readonly pathMs: number
}

export async function roomsSchedule(seed: number | string): Promise<Outcome> {
  try {
    return await play(seed)
  } catch (error) {
    throw new Error(`rooms seed ${seed}: ${error instanceof Error ? error.message : error}`, {
      cause: error,
    })
  }
}

async function play(seed: number | string): Promise<Outcome> {
  const world = new World(`rooms ${seed}`)
  const suite = toySuite(world.random('suite').bytes)
  const identity = (name: string) => identityFromSeed(suite, world.random(name).bytes(32))
  const network = new Network(world, GOOD_NETWORK, seededLatency(world.random('map')))
  const scenario = new RoomsOfTwo(world, network, suite, [
    await identity('anna'),
    await identity('bert'),
  ])
  const { random } = scenario

  for (const person of scenario.people) {
    scenario.enters(person, random.pick(scenario.rooms))
  }

  network.conditions = random.pick([GOOD_NETWORK, POOR_NETWORK, BAD_NETWORK])
  const faultEveryMs = random.pick([500, 3_000, 9_000])
  const untilMs = world.nowMs + 5_000 + random.below(60_000)
  const sendMessages = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    const bytes = random.chance(0.1) ? random.below(80_000) : random.below(200)
    scenario.sends(random.pick(scenario.people), random.pick(LANES), bytes)
    world.after(random.exponential(1_500), sendMessages)
  }

  const injectFaults = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    injectFault(scenario)
    world.after(random.exponential(faultEveryMs), injectFaults)
  }

  sendMessages()
  injectFaults()
  await advance(scenario, untilMs - world.nowMs)
  endFaults(scenario)

  const settledMs = await until(
    scenario,
    'all acknowledged',
    () => scenario.unsettled.length === 0,
    SETTLED_MS,
  )

  const firstNew = scenario.messages.length
  for (const person of scenario.people) {
    for (const lane of LANES) {
      scenario.sends(person, lane, 0)
    }
  }

  const acknowledged = () =>
    scenario.messages.slice(firstNew).every(({ outcome }) => outcome === 'acknowledged')
  const pathMs = await until(scenario, 'a path', acknowledged, PATH_MS)
  return { hash: world.hash, messages: scenario.messages.length, settledMs, pathMs }
}

function injectFault(scenario: RoomsOfTwo): void {
  const { random, rooms, world } = scenario
  const person = random.pick(scenario.people)
  const room = random.pick(rooms)

  // Faults that are listed more than once are more likely.
  const fault = random.pick([
    () => scenario.enters(person, room),
    () => scenario.enters(person, room),
    () => scenario.enters(person, room),
    () => scenario.leaves(person, room),
    () => {
      room.silent = !room.silent
    },
    () => {
      room.lies = !room.lies
      scenario.notifies(room)
    },
    () => scenario.connects(false),
    () => scenario.connects(false),
    () => scenario.connects(random.chance(0.5)),
    () => scenario.connection?.closes(),
    () => {
      const { connection } = scenario
      connection?.goesSilent()
      world.after(random.exponential(6_000), () => connection?.resumes())
    },
    () => reload(scenario, person),
    () => {
      scenario.network.conditions = random.pick([GOOD_NETWORK, POOR_NETWORK, BAD_NETWORK])
    },
  ])

  fault()
}

function reload(scenario: RoomsOfTwo, person: Person): void {
  scenario.connection?.closes()

  for (const peer of scenario.people) {
    scenario.abandonMessagesOf(peer)
  }

  scenario.reloads(person)
}

/**
 * Repairs one room, with both peers in it. The other rooms stay as they are, and do not change any
 * more.
 */
function endFaults(scenario: RoomsOfTwo): void {
  scenario.network.conditions = GOOD_NETWORK
  scenario.connection?.resumes()

  const honest = scenario.random.pick(scenario.rooms)
  honest.silent = false
  honest.lies = false

  for (const person of scenario.people) {
    scenario.enters(person, honest)
  }
}

async function advance(scenario: RoomsOfTwo, ms: number): Promise<void> {
  await scenario.world.runsWithPromises(ms)
  if (scenario.failures.length > 0) {
    throw scenario.failures[0]
  }
}

async function until(
  scenario: RoomsOfTwo,
  what: string,
  condition: () => boolean,
  withinMs: number,
): Promise<number> {
  const sinceMs = scenario.world.nowMs
  while (!condition()) {
    if (scenario.world.nowMs - sinceMs >= withinMs) {
      throw new Error(`the condition "${what}" did not hold within ${withinMs} ms`)
    }

    await advance(scenario, 100)
  }

  return scenario.world.nowMs - sinceMs
}
