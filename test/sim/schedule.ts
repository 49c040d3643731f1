// Runs one random schedule: a few clients with encrypted links share a room through about a minute
// of faults, followed by a fault-free period. Throws if a check fails. The same seed gives the same
// events.

import type { Lane } from '../../protocol/core/wire/frames.ts'
import type { Client } from './client-host.ts'
import { EncryptedConnection } from './encrypted-connection.ts'
import { Keyring, type RoomConditions } from './keyring.ts'
import { type Conditions, GOOD_NETWORK, POOR_NETWORK } from './network.ts'
import type { Random } from './random.ts'
import { RoomSimulation } from './room-simulation.ts'
import { flushPromises } from './simulator.ts'

const BAD_NETWORK: Conditions = { lossShare: 0.2, duplicateShare: 0.1, jitterMs: 300 }
const LANES: readonly Lane[] = ['messages', 'streams', 'service']
const ROOM_CONDITIONS: readonly RoomConditions[] = [
  { lossShare: 0, duplicateShare: 0, lateShare: 0 },
  { lossShare: 0.02, duplicateShare: 0.02, lateShare: 0.05 },
  { lossShare: 0.15, duplicateShare: 0.1, lateShare: 0.2 },
  { lossShare: 0.4, duplicateShare: 0, lateShare: 0.1 },
]
/**
 * After the faults end, every member must see all others within this time. The value is derived
 * from the limits in protocol/core/room/client/.
 */
const SETTLES_MS = 90_000
/**
 * After the faults end, all earlier messages must settle within this time. The worst case is a dead
 * direct connection, followed by the longest retransmission interval and a new handshake.
 */
const ACKNOWLEDGED_MS = 60_000
/** Without faults, new messages are acknowledged within this time. */
const PATH_MS = 20_000

export interface ScheduleResult {
  readonly seed: number | string
  readonly hash: string
  readonly messages: number
  readonly events: number
  readonly virtualMs: number
  /**
   * `settledMs` is the time from the end of the faults until all earlier messages settled. `pathMs`
   * is the time that new messages then took.
   */
  readonly settledMs: number
  readonly pathMs: number
  /**
   * The number of links, the number of switches to a direct connection, and the number of dropped
   * messages by reason.
   */
  readonly links: number
  readonly direct: number
  readonly drops: Readonly<Record<string, number>>
}

class Scenario {
  readonly sim: RoomSimulation
  readonly #keys: Keyring
  readonly #names: readonly string[]
  readonly #connections: EncryptedConnection[] = []
  #isFaultFree = false
  /** Connection ids of reloaded pages. Messages to them may be abandoned. */
  readonly reloaded = new Set<string>()

  constructor(sim: RoomSimulation, keys: Keyring, names: readonly string[]) {
    this.sim = sim
    this.#keys = keys
    this.#names = names
  }

  async advance(ms: number): Promise<void> {
    const { sim } = this
    await sim.world.runsWithPromises(ms)

    if (sim.failures.length > 0) {
      throw sim.failures[0]
    }
  }

  async until(what: string, condition: () => boolean, withinMs: number): Promise<number> {
    const { world } = this.sim
    const sinceMs = world.nowMs

    while (!condition()) {
      if (world.nowMs - sinceMs >= withinMs) {
        throw new Error(`the condition "${what}" did not hold within ${withinMs} ms`)
      }

      await this.advance(100)
    }

    return world.nowMs - sinceMs
  }

  /** Returns two different clients, or undefined if there are fewer than two. */
  pair(): [Client, Client] | undefined {
    const { alive, random } = this.sim
    const all = [...alive.values()]
    const a = all.splice(random.below(all.length), 1)[0]
    const b = all.splice(random.below(all.length), 1)[0]

    return a === undefined || b === undefined ? undefined : [a, b]
  }

  sendRandomMessages(): void {
    const { sim } = this
    const { random } = sim
    const [from, to] = this.pair() ?? []
    if (from === undefined || to === undefined) {
      return
    }

    const bytes = random.chance(0.08) ? random.below(120_000) : random.below(300)
    for (let messages = random.chance(0.1) ? 10 : 1; messages > 0; messages--) {
      sim.sends(from, to, random.pick(LANES), bytes)
    }
  }

  injectFault(): void {
    const { sim } = this
    const { random } = sim
    const [a, b] = this.pair() ?? []
    if (a === undefined || b === undefined) {
      return
    }

    // Faults that are listed more than once are more likely.
    const fault = random.pick([
      () => this.#connects(a, b),
      () => this.#connects(a, b),
      () => this.#connects(a, b, random.chance(0.3)),
      () => this.#withOpenConnection((connection) => connection.closes()),
      () => this.#withOpenConnection((connection) => this.#silences(connection)),
      () => this.#withOpenConnection((connection) => this.#silences(connection)),
      () => a.connection?.breaks(),
      () => a.connection?.breaks(),
      () => a.connection?.goesSilent(),
      () => a.networkChanges(),
      () => sim.edge.evicts(),
      () => sim.edge.restarts(random.below(3_000)),
      () => sim.cutsOff(a, random.below(8_000)),
      () => this.#reloads(a),
      () => this.#reloads(a),
      () => this.#reloadsWhileReceiving(a, b),
      () => this.#changeRoomConditions(),
      () => this.#changeRoomConditions(),
    ])

    fault()
  }

  endFaults(): void {
    const { sim } = this
    this.#isFaultFree = true
    sim.network.heal()
    sim.network.conditions = GOOD_NETWORK
    Object.assign(this.#keys.room, ROOM_CONDITIONS[0])

    for (const connection of this.#connections) {
      connection.resumes()
    }
  }

  #connects(a: Client, b: Client, swapped = false): void {
    const connection = EncryptedConnection.between(this.sim.network, a, b, swapped)
    if (connection !== undefined) {
      this.#connections.push(connection)
    }
  }

  #withOpenConnection(action: (connection: EncryptedConnection) => void): void {
    const open = this.#connections.filter(({ over }) => !over)
    if (open.length > 0) {
      action(this.sim.random.pick(open))
    }
  }

  #silences(connection: EncryptedConnection): void {
    connection.goesSilent()
    this.sim.world.after(this.sim.random.exponential(8_000), () => connection.resumes())
  }

  #reloads({ name, id }: Client): void {
    this.reloaded.add(id)
    this.sim.reloads(name)
  }

  /**
   * Reloads a page while it receives long messages. Its new session must ignore the remaining parts
   * of those messages.
   */
  #reloadsWhileReceiving(a: Client, b: Client): void {
    const { sim } = this
    for (const lane of LANES) {
      sim.sends(b, a, lane, 20_000 + sim.random.below(200_000))
    }

    sim.world.after(sim.random.below(1_500), () => {
      if (!this.#isFaultFree && sim.alive.get(a.name) === a) {
        this.#reloads(a)
      }
    })
  }

  #changeRoomConditions(): void {
    Object.assign(this.#keys.room, this.sim.random.pick(ROOM_CONDITIONS))
  }

  get isGathered(): boolean {
    return this.sim.alive.size === this.#names.length && this.sim.agrees
  }
}

/** Runs a schedule. Any error includes the seed. */
export async function schedule(seed: number | string): Promise<ScheduleResult> {
  try {
    return await play(seed)
  } catch (error) {
    throw new Error(`seed ${seed}: ${error instanceof Error ? error.message : error}`, {
      cause: error,
    })
  }
}

interface Pace {
  readonly lengthMs: number
  readonly messageEveryMs: number
  readonly faultEveryMs: number
}

/**
 * Most schedules last about a minute. Some last an hour, to test key and secret rotation, and a few
 * last a day, to test signature renewal.
 */
function choosePace(random: Random): Pace {
  const chance = random.unit()
  if (chance < 0.001) {
    return { lengthMs: 90_000_000, messageEveryMs: 600_000, faultEveryMs: 14_400_000 }
  }

  if (chance < 0.015) {
    return { lengthMs: 3_600_000, messageEveryMs: 30_000, faultEveryMs: 600_000 }
  }

  const faultEveryMs = random.pick([1_000, 4_000, 10_000])
  return { lengthMs: 5_000 + random.below(60_000), messageEveryMs: 1_500, faultEveryMs }
}

async function play(seed: number | string): Promise<ScheduleResult> {
  // The keys need the simulation's world, and the simulation asks for them only when clients join.
  const sim: RoomSimulation = new RoomSimulation(seed, { keysOf: (name) => keys.keysOf(name) })
  const { world, random } = sim
  const names = Array.from({ length: random.chance(0.15) ? 3 : 2 }, (_, i) => `person ${i}`)
  const keys: Keyring = await Keyring.of(world, names)

  const scenario = new Scenario(sim, keys, names)
  for (const name of names) {
    sim.joins(name)
  }

  await scenario.until('gathered', () => scenario.isGathered, 30_000)

  sim.network.conditions = random.pick([GOOD_NETWORK, POOR_NETWORK, BAD_NETWORK])
  Object.assign(keys.room, random.pick(ROOM_CONDITIONS))

  const pace = choosePace(random)
  const untilMs = world.nowMs + pace.lengthMs
  const sendMessages = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    scenario.sendRandomMessages()
    world.after(random.exponential(pace.messageEveryMs), sendMessages)
  }

  const injectFaults = () => {
    if (world.nowMs >= untilMs) {
      return
    }

    scenario.injectFault()
    world.after(random.exponential(pace.faultEveryMs), injectFaults)
  }

  sendMessages()
  injectFaults()
  await scenario.advance(untilMs - world.nowMs)
  scenario.endFaults()

  const { settledMs, pathMs } = await checkRecovery(scenario)
  return {
    seed,
    hash: world.hash,
    messages: sim.sent.length,
    events: world.ran,
    virtualMs: world.passedMs,
    settledMs,
    pathMs,
    links: keys.links.length,
    direct: keys.links.reduce((sum, { direct }) => sum + direct, 0),
    drops: countDrops(keys),
  }
}

function countDrops({ links }: Keyring): Record<string, number> {
  const drops: Record<string, number> = {}
  for (const link of links) {
    for (const [reason, times] of link.drops) {
      drops[reason] = (drops[reason] ?? 0) + times
    }
  }

  return drops
}

/**
 * Checks that all clients see each other, that no message is unsettled, and that new messages
 * arrive soon.
 */
async function checkRecovery(scenario: Scenario): Promise<{ settledMs: number; pathMs: number }> {
  const { sim } = scenario
  const faultsEndedAtMs = sim.world.nowMs
  await scenario.until('agreed', () => scenario.isGathered, SETTLES_MS)

  const ofRunningClients = () => sim.unsettled.filter(({ by }) => sim.alive.get(by.name) === by)
  await scenario.until(
    'all acknowledged',
    () => scenario.isGathered && ofRunningClients().length === 0,
    ACKNOWLEDGED_MS,
  )

  const settledMs = sim.world.nowMs - faultsEndedAtMs
  const all = [...sim.alive.values()]
  const firstNew = sim.sent.length

  for (const from of all) {
    for (const to of all) {
      for (const lane of LANES) {
        if (from !== to && !sim.sends(from, to, lane)) {
          throw new Error(`${from.name} does not see ${to.name}`)
        }
      }
    }
  }

  const pathMs = await scenario.until(
    'a path',
    () => sim.sent.slice(firstNew).every(({ outcome }) => outcome !== undefined),
    PATH_MS,
  )

  checkOutcomes(scenario)

  await flushPromises()
  return { settledMs, pathMs }
}

/**
 * Every message of a client that is still running must have arrived, unless its recipient reloaded.
 */
function checkOutcomes(scenario: Scenario): void {
  const { sim } = scenario

  for (const { by, to, outcome, deliveries, text } of sim.sent) {
    const label = `${text.slice(0, 8)} of ${by.name} to ${to.slice(-8)}`
    const hasSurvived = sim.alive.get(by.name) === by

    if (outcome === 'acknowledged' && deliveries === 0) {
      throw new Error(`${label} was acknowledged but never delivered`)
    }

    const abandoned = outcome === 'abandoned' && scenario.reloaded.has(to)
    if (hasSurvived && outcome !== 'acknowledged' && !abandoned) {
      throw new Error(`${label}: ${outcome}`)
    }
  }
}
