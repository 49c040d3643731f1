// Messages over links while connections break, the edge restarts, and direct paths open, go silent
// and close. Each message arrives once and in order, or the simulation throws. Each sender learns
// the outcome.

import { describe, expect, it } from 'vitest'
import type { Client } from '../../sim/client-host.ts'
import { DirectLine } from '../../sim/direct-line.ts'
import { FINE, ROUGH, type Weather } from '../../sim/network.ts'
import { Town } from '../../sim/room-story.ts'

const STORM: Weather = { lossShare: 0.2, duplicateShare: 0.1, jitterMs: 300 }

function gathered(seed: string | number, people: number, weather: Weather): Town {
  const town = new Town(seed, { weather })
  for (let i = 0; i < people; i++) town.joins(`person ${i}`)
  town.settles(30_000)
  return town
}

/** Opens a direct path for a pair of clients, or disturbs the existing one. */
class Paths {
  readonly #town: Town
  readonly #paths = new Map<string, DirectLine>()

  constructor(town: Town) {
    this.#town = town
  }

  trouble(a: Client, b: Client): void {
    const pair = [a.name, b.name].sort().join()
    const path = this.#paths.get(pair)
    if (path === undefined) {
      const made = DirectLine.between(this.#town.network, a, b)
      if (made !== undefined) this.#paths.set(pair, made)
      return
    }
    const { random } = this.#town
    if (random.chance(0.5)) {
      path.closes()
      this.#paths.delete(pair)
    } else {
      path.goesSilent()
      this.#town.world.after(random.exponential(4_000), () => path.speaksAgain())
    }
  }

  /** Ends all silences, so that the remaining messages can arrive. */
  rest(): void {
    for (const path of this.#paths.values()) path.speaksAgain()
  }
}

interface Story {
  readonly minutes: number
  readonly incidentEveryMs: number
  readonly messageEveryMs: number
}

/** Sends random messages between random clients while injecting random failures. No client stays offline for long. */
function talk(town: Town, { minutes, incidentEveryMs, messageEveryMs }: Story): Paths {
  const { world, random } = town
  const paths = new Paths(town)
  const untilMs = world.nowMs + minutes * 60_000
  const speak = () => {
    const [from, to] = [town.someone(), town.someone()]
    const long = random.chance(0.03) ? random.below(120_000) : random.below(200)
    if (from !== to) town.tells(from, to, random.pick(['control', 'streams', 'service']), long)
    if (world.nowMs < untilMs) world.after(random.exponential(messageEveryMs), speak)
  }
  const trouble = () => {
    const [a, b] = [town.someone(), town.someone()]
    random.pick([
      () => a !== b && paths.trouble(a, b),
      () => a !== b && paths.trouble(a, b),
      () => a !== b && paths.trouble(a, b),
      () => a.line?.breaks(),
      () => a.line?.goesSilent(),
      () => a.networkChanges(),
      () => town.edge.evicts(),
      () => random.chance(0.3) && town.edge.restarts(random.below(3_000)),
      () => town.cutsOff(a, random.below(5_000)),
    ])()
    if (world.nowMs < untilMs) world.after(random.exponential(incidentEveryMs), trouble)
  }
  speak()
  trouble()
  town.runs(untilMs - world.nowMs)
  paths.rest()
  town.network.heal()
  return paths
}

function expectAllDelivered(town: Town): void {
  town.settles(60_000)
  town.world.runsUntil('all acknowledged', () => town.unsettled.length === 0, 120_000)
  for (const { outcome, deliveries, text } of town.sent)
    expect([outcome, deliveries], text.slice(0, 20)).toEqual(['acknowledged', 1])
}

describe('between two clients', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8])(
    'all messages arrive while connections break and paths change (seed %i)',
    (seed) => {
      const town = gathered(seed, 2, FINE)
      talk(town, { minutes: 10, incidentEveryMs: 5_000, messageEveryMs: 500 })
      expectAllDelivered(town)
      expect(town.sent.length).toBeGreaterThan(400)
    },
  )

  it.each([21, 22, 23, 24])('all messages arrive despite heavy losses (seed %i)', (seed) => {
    const town = gathered(seed, 2, STORM)
    talk(town, { minutes: 10, incidentEveryMs: 10_000, messageEveryMs: 1_000 })
    expectAllDelivered(town)
  })
})

describe('a message to a peer that appears to be gone', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])(
    'waits until the sender itself has reconnected (seed %i)',
    (seed) => {
      const town = gathered(seed, 2, FINE)
      const [alice, bob] = [town.alive.get('person 0')!, town.alive.get('person 1')!]
      town.runs(seed * 1_000) // Each seed lands at a different point between two pings.
      // Bob’s socket breaks, and he reconnects at once. Alice’s own socket fails before she learns of this.
      bob.line?.breaks()
      expect(town.tells(alice, bob, 'control')).toBe(true)
      town.world.runsUntil('noticed', () => !alice.present.has(bob.id), 1_000, 10)
      alice.line?.goesSilent()
      town.runs(1_000)
      expectAllDelivered(town)
    },
  )
})

describe('with many clients', () => {
  it.each([
    [5, 31],
    [10, 32],
    [20, 33],
    [50, 34],
  ])('all messages between %i clients arrive on an unreliable network', (people, seed) => {
    const town = gathered(seed, people, ROUGH)
    talk(town, { minutes: 3, incidentEveryMs: 1_000, messageEveryMs: 40 })
    expectAllDelivered(town)
  })

  it('while clients come and go, senders learn every outcome and no message arrives twice in a session', () => {
    const town = gathered('lives', 10, ROUGH)
    const { world, random } = town
    for (let i = 0; i < 200; i++) {
      const name = `person ${random.below(12)}`
      if (!town.alive.has(name)) town.joins(name)
      else
        random.pick([
          () => town.leaves(name),
          () => town.vanishes(name),
          () => town.reloads(name),
          () => {},
          () => {},
        ])()
      for (let words = 0; words < 5 && town.alive.size > 1; words++) {
        const [from, to] = [town.someone(), town.someone()]
        if (from !== to)
          town.tells(from, to, random.pick(['control', 'streams', 'service']), random.below(500), 60_000)
      }
      town.runs(random.exponential(2_000))
    }
    town.settles(60_000)
    const ofTheLiving = () => town.unsettled.filter(({ by }) => town.alive.get(by.name) === by)
    world.runsUntil('all settled', () => ofTheLiving().length === 0, 120_000)
    const acknowledged = town.sent.filter(({ outcome }) => outcome === 'acknowledged')
    expect(acknowledged.length).toBeGreaterThan(town.sent.length / 2)
    for (const { deliveries } of acknowledged) expect(deliveries).toBeGreaterThan(0)
  })

  it('the simulation is reproducible from its seed', () => {
    const tell = () => {
      const town = gathered('told twice', 6, ROUGH)
      talk(town, { minutes: 2, incidentEveryMs: 1_000, messageEveryMs: 50 })
      return town.world.hash
    }
    expect(tell()).toBe(tell())
  })
})
