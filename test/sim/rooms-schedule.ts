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
const LANES: readonly Lane[] = ['control', 'streams', 'service']
const SETTLED_MS = 90_000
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
  const two = new RoomsOfTwo(world, network, suite, [
    await identity('anna'),
    await identity('bert'),
  ])
  const { random } = two

  for (const person of two.people) {
    two.enters(person, random.pick(two.rooms))
  }

  network.conditions = random.pick([GOOD_NETWORK, POOR_NETWORK, BAD_NETWORK])
  const everyMs = random.pick([500, 3_000, 9_000])
  const untilMs = world.nowMs + 5_000 + random.below(60_000)
  const sendMessages = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    const bytes = random.chance(0.1) ? random.below(80_000) : random.below(200)
    two.sends(random.pick(two.people), random.pick(LANES), bytes)
    world.after(random.exponential(1_500), sendMessages)
  }

  const injectFaults = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    injectFault(two)
    world.after(random.exponential(everyMs), injectFaults)
  }

  sendMessages()
  injectFaults()
  await passes(two, untilMs - world.nowMs)
  endFaults(two)

  const settledMs = await until(
    two,
    'all acknowledged',
    () => two.unsettled.length === 0,
    SETTLED_MS,
  )

  const last = two.messages.length
  for (const person of two.people) {
    for (const lane of LANES) {
      two.sends(person, lane, 0)
    }
  }

  const acknowledged = () =>
    two.messages.slice(last).every(({ outcome }) => outcome === 'acknowledged')
  const pathMs = await until(two, 'a path', acknowledged, PATH_MS)
  return { hash: world.hash, messages: two.messages.length, settledMs, pathMs }
}

function injectFault(two: RoomsOfTwo): void {
  const { random, rooms, world } = two
  const person = random.pick(two.people)
  const room = random.pick(rooms)
  random.pick([
    () => two.enters(person, room),
    () => two.enters(person, room),
    () => two.enters(person, room),
    () => two.leaves(person, room),
    () => {
      room.silent = !room.silent
    },
    () => {
      room.lies = !room.lies
      two.notifies(room)
    },
    () => two.connects(false),
    () => two.connects(false),
    () => two.connects(random.chance(0.5)),
    () => two.connection?.closes(),
    () => {
      const { connection } = two
      connection?.goesSilent()
      world.after(random.exponential(6_000), () => connection?.resumes())
    },
    () => reloads(two, person),
    () => {
      two.network.conditions = random.pick([GOOD_NETWORK, POOR_NETWORK, BAD_NETWORK])
    },
  ])()
}

function reloads(two: RoomsOfTwo, person: Person): void {
  two.connection?.closes()

  for (const each of two.people) {
    two.abandonMessagesOf(each)
  }

  two.begins(person)
}

/**
 * Repairs one room, with both peers in it. The other rooms stay as they are, and do not change any
 * more.
 */
function endFaults(two: RoomsOfTwo): void {
  two.network.conditions = GOOD_NETWORK
  two.connection?.resumes()

  const honest = two.random.pick(two.rooms)
  honest.silent = false
  honest.lies = false

  for (const person of two.people) {
    two.enters(person, honest)
  }
}

async function passes(two: RoomsOfTwo, ms: number): Promise<void> {
  await two.world.runsWithPromises(ms)
  if (two.failures.length > 0) {
    throw two.failures[0]
  }
}

async function until(
  two: RoomsOfTwo,
  what: string,
  condition: () => boolean,
  withinMs: number,
): Promise<number> {
  const sinceMs = two.world.nowMs
  while (!condition()) {
    if (two.world.nowMs - sinceMs >= withinMs) {
      throw new Error(`the condition "${what}" did not hold within ${withinMs} ms`)
    }

    await passes(two, 100)
  }

  return two.world.nowMs - sinceMs
}
