// Members join and leave at random. In a quiet period, each member sees exactly the members that
// are there. A member that has gone disappears in time. The same seed gives the same result.

import { describe, expect, it } from 'vitest'
import { measuredLatency } from '../../../sim/latency.ts'
import { FINE, ROUGH, type Weather } from '../../../sim/network.ts'
import { Random } from '../../../sim/random.ts'
import { Town } from '../../../sim/room-story.ts'

const GHOST_MS_MAX = 45_000 // protocol/core/room/server/limits.ts promises removal within 45 s.

/**
 * Runs about ten minutes in which up to this many people join, leave, vanish and reload. Ends with
 * a quiet period.
 */
function churn(
  seed: number | string,
  people: number,
  weather: Weather,
  incidents = 300,
  evicted = false,
): Town {
  const latency = measuredLatency(new Random(seed))
  const town = new Town(seed, latency === undefined ? { weather } : { weather, latency })
  const { random } = town
  for (let i = 0; i < incidents; i++) {
    const name = `person ${random.below(people)}`
    if (!town.alive.has(name)) town.joins(name)
    else
      random.pick([() => town.leaves(name), () => town.vanishes(name), () => town.reloads(name), () => {}])()
    if (evicted) town.edge.evicts()
    town.runs(random.exponential(2_000))
  }
  town.settles(GHOST_MS_MAX + 20_000)
  return town
}

describe('with members joining and leaving at random', () => {
  it.each([1, 2, 3, 4, 5, 6])('all members agree on the roster, with no stale entries (seed %i)', (seed) => {
    const town = churn(seed, 12, FINE)
    expect(town.oldestGhostMs).toBeLessThan(GHOST_MS_MAX)
    expect(town.alive.size).toBeGreaterThan(0)
  })

  it.each([11, 12, 13])('the room stays consistent on an unreliable network (seed %i)', (seed) => {
    expect(churn(seed, 12, ROUGH).oldestGhostMs).toBeLessThan(GHOST_MS_MAX)
  })

  it('all rosters are correct with fifty members', () => {
    expect(churn('fifty', 50, FINE, 400).oldestGhostMs).toBeLessThan(GHOST_MS_MAX)
  })

  it('the simulation gives the same result for the same seed, and a different result for a different seed', () => {
    const hashes = [
      churn('story', 8, ROUGH, 150),
      churn('story', 8, ROUGH, 150),
      churn('other', 8, ROUGH, 150),
    ].map(({ world }) => world.hash)
    expect(hashes[1]).toBe(hashes[0])
    expect(hashes[2]).not.toBe(hashes[0])
  })

  it('evicting the object between any two events does not change the result', () => {
    expect(churn('sleep', 8, FINE, 150, true).world.hash).toBe(churn('sleep', 8, FINE, 150, false).world.hash)
  })
})

describe('disconnected members', () => {
  const gathered = (seed: string, count: number) => {
    const town = new Town(seed)
    for (let i = 0; i < count; i++) town.joins(`person ${i}`)
    town.settles(20_000)
    return town
  }

  it('go unnoticed by the others if they return within three seconds', () => {
    const town = gathered('moment', 10)
    const arrivals = () => [...town.alive.values()].map(({ present }) => present.size)
    town.network.partition(['person 1', 'person 2'])
    town.runs(3_000)
    town.network.heal()
    town.runs(30_000)
    expect(arrivals()).toEqual(Array(10).fill(9))
    expect(town.agrees).toBe(true)
  })

  it('appear to leave and rejoin if they return after minutes', () => {
    const town = gathered('minutes', 10)
    const away = ['person 1', 'person 2', 'person 3']
    town.network.partition(away)
    town.runs(120_000)
    for (const [name, client] of town.alive) {
      if (!away.includes(name)) expect(client.present.size).toBe(6)
    }
    town.network.heal()
    town.settles(60_000)
  })

  it('find each other again after an edge restart, and no former member remains', () => {
    const town = gathered('restart', 20)
    for (let i = 0; i < 5; i++) {
      const departed = town.departures
      town.edge.restarts(2_000)
      town.settles(30_000)
      town.runs(20_000)
      expect(town.departures).toBe(departed)
    }
  })

  it.each([5_000, 10_000, 20_000, 24_000])(
    'are not reported as having left while they reconnect after an edge outage of %i ms',
    (awayMs) => {
      const town = gathered(`away ${awayMs}`, 30)
      const departed = town.departures
      town.edge.restarts(awayMs)
      town.runs(awayMs + 60_000)
      expect(town.agrees).toBe(true)
      expect(town.departures).toBe(departed)
    },
  )

  it('are removed even if most of them disappear at once', () => {
    const town = gathered('majority', 20)
    for (let i = 0; i < 16; i++) town.vanishes(`person ${i}`)
    town.settles(120_000)
    expect(town.oldestGhostMs).toBeLessThan(90_000)
  })
})
