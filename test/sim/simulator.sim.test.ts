// Tests of the simulator itself: virtual time, random numbers and latencies.

import { describe, expect, it } from 'vitest'
import { measuredLatency, seededLatency } from './latency.ts'
import { Random } from './random.ts'
import { World } from './simulator.ts'

describe('virtual time', () => {
  it('runs events in time order, and simultaneous events in the order they were scheduled', () => {
    const world = new World('order')
    const ran: number[] = []
    const times = [5, 1, 3, 1, 5, 0, 3]
    times.forEach((ms, i) => {
      world.after(ms, () => ran.push(i))
    })
    world.after(4, () => ran.push(-1)).cancel()
    world.runs(10)
    expect(ran).toEqual([5, 1, 3, 2, 6, 0, 4])
    expect([world.passedMs, world.ran]).toEqual([10, 7])
  })

  it('runs ten thousand random events in order', () => {
    const world = new World('many')
    const random = world.random('times')
    let lastMs = 0

    for (let i = 0; i < 10_000; i++) {
      world.after(random.below(1_000), () => {
        expect(world.nowMs).toBeGreaterThanOrEqual(lastMs)
        lastMs = world.nowMs
      })
    }

    world.runs(1_000)
    expect(world.ran).toBe(10_000)
  })
})

describe('random numbers', () => {
  it('depend only on the seed and the name', () => {
    const draws = (seed: string) =>
      Array.from({ length: 20 }, (_, __, random = new Random(seed)) => random.u32())
    expect(draws('a')).toEqual(draws('a'))
    expect(draws('a')).not.toEqual(draws('b'))
    const [parent, child] = [new Random('a'), new Random('a').fork('child')]
    parent.u32()
    expect(parent.fork('child').u32()).toBe(child.u32())
  })

  it('are evenly distributed', () => {
    const random = new Random('even')
    const counts = Array<number>(10).fill(0)

    for (let i = 0; i < 100_000; i++) {
      counts[random.below(10)]!++
    }

    for (const count of counts) {
      expect(Math.abs(count - 10_000)).toBeLessThan(500)
    }
  })
})

describe.each([
  ['generated from a seed', seededLatency],
  ['measured on PlanetLab (if the data is available)', measuredLatency],
])('latency %s', (_, make) => {
  it('is distributed like the real latency between Internet hosts', () => {
    const latency = make(new Random('map')) ?? seededLatency(new Random('map'))
    const roundTrips: number[] = []

    for (let a = 0; a < 300; a++) {
      for (let b = 0; b < a; b++) {
        roundTrips.push(2 * latency(`node ${a}`, `node ${b}`))
      }
    }

    roundTrips.sort((x, y) => x - y)
    const at = (share: number) => roundTrips[Math.floor(share * roundTrips.length)]!
    expect(at(0.1)).toBeGreaterThan(20)
    expect(at(0.1)).toBeLessThan(60)
    expect(Math.abs(at(0.5) - 135)).toBeLessThan(25)
    expect(Math.abs(at(0.9) - 291)).toBeLessThan(45)
    expect(latency('node 3', 'node 7')).toBe(latency('node 7', 'node 3'))
  })
})
