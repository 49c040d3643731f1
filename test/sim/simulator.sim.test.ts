// Tests of the simulator itself: virtual time, random numbers and the network.

import { describe, expect, it } from 'vitest'
import { measuredLatency, seededLatency } from './latency.ts'
import { Connection, GOOD_NETWORK, Network, POOR_NETWORK } from './network.ts'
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

describe('a simulated connection', () => {
  function connection(conditions = POOR_NETWORK) {
    const world = new World('line')
    const network = new Network(world, conditions, () => 40)
    const both = new Connection(network, 'a', 'b')
    const received: string[] = []
    const events = (who: string) => ({
      message: (data: Uint8Array | string) => void received.push(`${who} ${data}`),
      closed: (code: number, reason: string, clean: boolean) =>
        void received.push(`${who} closed ${code} ${reason} ${clean}`),
    })

    both.a.events = events('a')
    both.b.events = events('b')
    return { world, network, both, received }
  }

  const numbers = (count: number) => Array.from({ length: count }, (_, i) => `b ${i}`)

  it('delivers everything in order over a bad network', () => {
    const { world, both, received } = connection()
    for (let i = 0; i < 200; i++) {
      both.a.send(`${i}`)
    }

    world.runs(20_000)
    expect(received).toEqual(numbers(200))
  })

  it('delivers pending messages before it closes, and emits one close event at each end', () => {
    const { world, both, received } = connection(GOOD_NETWORK)
    both.a.send('0')
    both.a.close(4_001, 'done')
    both.a.send('never')
    world.runs(1_000)
    expect(received).toEqual(['b 0', 'b closed 4001 done true', 'a closed 4001 done true'])
  })

  it('can break either with a close event at both ends or silently', () => {
    const closeEvents = connection(GOOD_NETWORK)
    closeEvents.both.a.send('lost')
    closeEvents.both.breaks()
    closeEvents.world.runs(1_000)
    expect(closeEvents.received.sort()).toEqual(['a closed 1006  false', 'b closed 1006  false'])
    const untold = connection(GOOD_NETWORK)
    untold.both.goesSilent()
    untold.both.a.send('lost')
    untold.world.runs(1_000_000)
    expect(untold.received).toEqual([])
  })

  it('stalls during a partition, and resumes afterwards', () => {
    const { world, network, both, received } = connection(GOOD_NETWORK)
    both.a.send('0')
    world.runs(1_000)
    network.partition(['a'])
    both.a.send('1')
    both.a.send('2')
    world.runs(10_000)
    expect(received).toEqual(numbers(1))
    network.heal()
    world.runs(1_000)
    expect(received).toEqual(numbers(3))
  })
})
