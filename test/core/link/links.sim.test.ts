// Sends messages over links while connections break, the edge restarts, and direct paths open, go
// silent and close. Each message arrives once and in order, or the simulation throws. Each sender
// learns the outcome.

import { describe, expect, it } from 'vitest'
import type { Client } from '../../sim/client-host.ts'
import { DirectConnection } from '../../sim/direct-connection.ts'
import { type Conditions, GOOD_NETWORK, POOR_NETWORK } from '../../sim/network.ts'
import { RoomSimulation } from '../../sim/room-simulation.ts'
import { cases } from '../../support/cases.ts'

const BAD_NETWORK: Conditions = { lossShare: 0.2, duplicateShare: 0.1, jitterMs: 300 }

function gathered(seed: string | number, people: number, conditions: Conditions): RoomSimulation {
  const sim = new RoomSimulation(seed, { conditions })
  for (let i = 0; i < people; i++) {
    sim.joins(`person ${i}`)
  }

  sim.settles(30_000)
  return sim
}

/** Opens a direct path for a pair of clients, or disturbs the existing one. */
class Paths {
  readonly #sim: RoomSimulation
  readonly #paths = new Map<string, DirectConnection>()

  constructor(sim: RoomSimulation) {
    this.#sim = sim
  }

  trouble(a: Client, b: Client): void {
    const pair = [a.name, b.name].sort().join()
    const path = this.#paths.get(pair)
    if (path === undefined) {
      const made = DirectConnection.between(this.#sim.network, a, b)
      if (made !== undefined) {
        this.#paths.set(pair, made)
      }

      return
    }

    const { random } = this.#sim
    if (random.chance(0.5)) {
      path.closes()
      this.#paths.delete(pair)
    } else {
      path.goesSilent()
      this.#sim.world.after(random.exponential(4_000), () => path.resumes())
    }
  }

  /** Resumes all silent paths, so that the remaining messages can arrive. */
  rest(): void {
    for (const path of this.#paths.values()) {
      path.resumes()
    }
  }
}

interface Story {
  readonly minutes: number
  readonly incidentEveryMs: number
  readonly messageEveryMs: number
}

/**
 * Sends random messages between random clients while injecting random failures. No client stays
 * offline for long.
 */
function talk(sim: RoomSimulation, { minutes, incidentEveryMs, messageEveryMs }: Story): Paths {
  const { world, random } = sim
  const paths = new Paths(sim)
  const untilMs = world.nowMs + minutes * 60_000
  const speak = () => {
    const [from, to] = [sim.someone(), sim.someone()]
    const long = random.chance(0.03) ? random.below(120_000) : random.below(200)

    if (from !== to) {
      sim.sends(from, to, random.pick(['messages', 'streams', 'service']), long)
    }

    if (world.nowMs < untilMs) {
      world.after(random.exponential(messageEveryMs), speak)
    }
  }

  const trouble = () => {
    const [a, b] = [sim.someone(), sim.someone()]
    random.pick([
      () => a !== b && paths.trouble(a, b),
      () => a !== b && paths.trouble(a, b),
      () => a !== b && paths.trouble(a, b),
      () => a.connection?.breaks(),
      () => a.connection?.goesSilent(),
      () => a.networkChanges(),
      () => sim.edge.evicts(),
      () => random.chance(0.3) && sim.edge.restarts(random.below(3_000)),
      () => sim.cutsOff(a, random.below(5_000)),
    ])()

    if (world.nowMs < untilMs) {
      world.after(random.exponential(incidentEveryMs), trouble)
    }
  }

  speak()
  trouble()
  sim.runs(untilMs - world.nowMs)
  paths.rest()
  sim.network.heal()

  return paths
}

function expectAllDelivered(sim: RoomSimulation): void {
  sim.settles(60_000)
  sim.world.runsUntil('all acknowledged', () => sim.unsettled.length === 0, 120_000)

  for (const { outcome, deliveries, text } of sim.sent) {
    expect([outcome, deliveries], text.slice(0, 20)).toEqual(['acknowledged', 1])
  }
}

describe('between two clients', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8].slice(0, cases(8, 3)))(
    'all messages arrive while connections break and paths change (seed %i)',
    (seed) => {
      const sim = gathered(seed, 2, GOOD_NETWORK)
      talk(sim, { minutes: 10, incidentEveryMs: 5_000, messageEveryMs: 500 })
      expectAllDelivered(sim)
      expect(sim.sent.length).toBeGreaterThan(400)
    },
  )

  it.each([21, 22, 23, 24])('all messages arrive despite heavy losses (seed %i)', (seed) => {
    const sim = gathered(seed, 2, BAD_NETWORK)
    talk(sim, { minutes: 10, incidentEveryMs: 10_000, messageEveryMs: 1_000 })
    expectAllDelivered(sim)
  })
})

describe('a message to a peer that appears to be gone', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])(
    'waits until the sender itself has reconnected (seed %i)',
    (seed) => {
      const sim = gathered(seed, 2, GOOD_NETWORK)
      const [alice, bob] = [sim.alive.get('person 0')!, sim.alive.get('person 1')!]
      sim.runs(seed * 1_000) // Each seed starts the failure at a different time between two pings.

      // Bob’s socket breaks, and he reconnects at once. Alice’s own socket fails before she learns
      // of this.
      bob.connection?.breaks()
      expect(sim.sends(alice, bob, 'messages')).toBe(true)
      sim.world.runsUntil('noticed', () => !alice.present.has(bob.id), 1_000, 10)
      alice.connection?.goesSilent()
      sim.runs(1_000)
      expectAllDelivered(sim)
    },
  )
})

describe('with many clients', () => {
  const crowds = [
    [5, 31],
    [20, 33],
    [10, 32],
    [50, 34],
  ] as const

  it.each(crowds.slice(0, cases(4, 2)))(
    'all messages between %i clients arrive on an unreliable network',
    (people, seed) => {
      const sim = gathered(seed, people, POOR_NETWORK)
      talk(sim, { minutes: 3, incidentEveryMs: 1_000, messageEveryMs: 40 })
      expectAllDelivered(sim)
    },
  )

  it('while clients join and leave, senders learn the outcome of every message, and none arrives twice in a session', () => {
    const sim = gathered('lives', 10, POOR_NETWORK)
    const { world, random } = sim

    for (let i = 0; i < 200; i++) {
      const name = `person ${random.below(12)}`
      if (!sim.alive.has(name)) {
        sim.joins(name)
      } else {
        random.pick([
          () => sim.leaves(name),
          () => sim.vanishes(name),
          () => sim.reloads(name),
          () => {},
          () => {},
        ])()
      }

      for (let words = 0; words < 5 && sim.alive.size > 1; words++) {
        const [from, to] = [sim.someone(), sim.someone()]
        if (from !== to) {
          sim.sends(
            from,
            to,
            random.pick(['messages', 'streams', 'service']),
            random.below(500),
            60_000,
          )
        }
      }

      sim.runs(random.exponential(2_000))
    }

    sim.settles(60_000)
    const ofTheLiving = () => sim.unsettled.filter(({ by }) => sim.alive.get(by.name) === by)
    world.runsUntil('all settled', () => ofTheLiving().length === 0, 120_000)
    const acknowledged = sim.sent.filter(({ outcome }) => outcome === 'acknowledged')
    expect(acknowledged.length).toBeGreaterThan(sim.sent.length / 2)

    for (const { deliveries } of acknowledged) {
      expect(deliveries).toBeGreaterThan(0)
    }
  })

  it('the simulation is reproducible from its seed', () => {
    const tell = () => {
      const sim = gathered('told twice', 6, POOR_NETWORK)
      talk(sim, { minutes: 2, incidentEveryMs: 1_000, messageEveryMs: 50 })
      return sim.world.hash
    }

    expect(tell()).toBe(tell())
  })
})
