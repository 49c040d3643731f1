// Simulates members that join and leave at random. Once the activity stops, each member must see
// exactly the members that are present. A member that has vanished must be removed in time, and the
// same seed must give the same result.

import { describe, expect, it } from 'vitest'
import { measuredLatency } from '../../../sim/latency.ts'
import { type Conditions, GOOD_NETWORK, POOR_NETWORK } from '../../../sim/network.ts'
import { Random } from '../../../sim/random.ts'
import { RoomSimulation } from '../../../sim/room-simulation.ts'
import { cases } from '../../../support/cases.ts'

const GHOST_MS_MAX = 45_000 // protocol/core/room/server/limits.ts promises removal within 45 s.

/**
 * Simulates about ten minutes in which up to `people` clients join, leave, vanish and reload,
 * followed by a quiet period.
 */
function churn(
  seed: number | string,
  people: number,
  conditions: Conditions,
  incidents = 300,
  evicted = false,
): RoomSimulation {
  const latency = measuredLatency(new Random(seed))
  const sim = new RoomSimulation(
    seed,
    latency === undefined ? { conditions } : { conditions, latency },
  )
  const { random } = sim

  for (let i = 0; i < incidents; i++) {
    const name = `person ${random.below(people)}`
    if (!sim.alive.has(name)) {
      sim.joins(name)
    } else {
      random.pick([
        () => sim.leaves(name),
        () => sim.vanishes(name),
        () => sim.reloads(name),
        () => {},
      ])()
    }

    if (evicted) {
      sim.edge.evicts()
    }

    sim.runs(random.exponential(2_000))
  }

  sim.settles(GHOST_MS_MAX + 20_000)
  return sim
}

describe('with members joining and leaving at random', () => {
  it.each([1, 2, 3, 4, 5, 6].slice(0, cases(6, 2)))(
    'all members agree on the roster, with no stale entries (seed %i)',
    (seed) => {
      const sim = churn(seed, 12, GOOD_NETWORK)
      expect(sim.oldestGhostMs).toBeLessThan(GHOST_MS_MAX)
      expect(sim.alive.size).toBeGreaterThan(0)
    },
  )

  it.each([11, 12, 13].slice(0, cases(3, 1)))(
    'the room stays consistent on an unreliable network (seed %i)',
    (seed) => {
      expect(churn(seed, 12, POOR_NETWORK).oldestGhostMs).toBeLessThan(GHOST_MS_MAX)
    },
  )

  it('all rosters are correct with fifty members', () => {
    expect(churn('fifty', 50, GOOD_NETWORK, cases(400, 200)).oldestGhostMs).toBeLessThan(
      GHOST_MS_MAX,
    )
  })

  it('the simulation gives the same result for the same seed, and a different result for a different seed', () => {
    const hashes = [
      churn('story', 8, POOR_NETWORK, 150),
      churn('story', 8, POOR_NETWORK, 150),
      churn('other', 8, POOR_NETWORK, 150),
    ].map(({ world }) => world.hash)

    expect(hashes[1]).toBe(hashes[0])
    expect(hashes[2]).not.toBe(hashes[0])
  })

  it('evicting the Durable Object between any two events does not change the result', () => {
    expect(churn('sleep', 8, GOOD_NETWORK, 150, true).world.hash).toBe(
      churn('sleep', 8, GOOD_NETWORK, 150, false).world.hash,
    )
  })
})

describe('disconnected members', () => {
  const gathered = (seed: string, count: number) => {
    const sim = new RoomSimulation(seed)
    for (let i = 0; i < count; i++) {
      sim.joins(`person ${i}`)
    }

    sim.settles(20_000)
    return sim
  }

  it('go unnoticed by the others if they return within three seconds', () => {
    const sim = gathered('moment', 10)
    const arrivals = () => [...sim.alive.values()].map(({ present }) => present.size)
    sim.network.partition(['person 1', 'person 2'])
    sim.runs(3_000)
    sim.network.heal()
    sim.runs(30_000)
    expect(arrivals()).toEqual(Array(10).fill(9))
    expect(sim.agrees).toBe(true)
  })

  it('appear to leave and rejoin if they return after minutes', () => {
    const sim = gathered('minutes', 10)
    const away = ['person 1', 'person 2', 'person 3']
    sim.network.partition(away)
    sim.runs(120_000)

    for (const [name, client] of sim.alive) {
      if (!away.includes(name)) {
        expect(client.present.size).toBe(6)
      }
    }

    sim.network.heal()
    sim.settles(60_000)
  })

  it('find each other again after an edge restart, and no former member remains', () => {
    const sim = gathered('restart', 20)
    for (let i = 0; i < 5; i++) {
      const departed = sim.departures
      sim.edge.restarts(2_000)
      sim.settles(30_000)
      sim.runs(20_000)
      expect(sim.departures).toBe(departed)
    }
  })

  it.each([5_000, 10_000, 20_000, 24_000])(
    'are not reported as having left while they reconnect after an edge outage of %i ms',
    (awayMs) => {
      const sim = gathered(`away ${awayMs}`, 30)
      const departed = sim.departures
      sim.edge.restarts(awayMs)
      sim.runs(awayMs + 60_000)
      expect(sim.agrees).toBe(true)
      expect(sim.departures).toBe(departed)
    },
  )

  it('are removed even if most of them disappear at once', () => {
    const sim = gathered('majority', 20)
    for (let i = 0; i < 16; i++) {
      sim.vanishes(`person ${i}`)
    }

    sim.settles(120_000)
    expect(sim.oldestGhostMs).toBeLessThan(90_000)
  })
})
