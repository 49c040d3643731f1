// Tests what pacing is for: a short queue in a slow carrier, without leaving any carrier idle.

import { describe, expect, it } from 'vitest'
import { PRIORITIES, type Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import type { Lane } from '../../../protocol/core/link/frames.ts'
import { GOOD_PATH, World } from './simulation.ts'

/** Side `a` sends to side `b`, over an uplink that queues without limit. */
class Uplink extends World {
  readonly receivedBytes = { critical: 0, high: 0, normal: 0, low: 0 }

  constructor(via: PathName, kbps: number) {
    super()
    this.shape(kbps)
    this.opens('relay')
    this.opens(via)

    this.b.onDelivery = (delivery) => {
      this.receivedBytes[PRIORITIES[delivery.data[0]!]!] += delivery.data.length
      this.accepts(this.b, delivery)
    }

    // A real link has also measured its round trip by the time that it is used.
    this.send('normal', 1, 1, 'service')
    this.after(1_000)
  }

  shape(kbps: number, delayMs = 30): void {
    const path = { ...GOOD_PATH, delayMs, uplink: { bytesPerMs: kbps / 8, queueMs: NEVER } }
    this.conditions = { direct: path, relay: path }
  }

  send(priority: Priority, bytes: number, count = 1, lane: Lane = 'messages'): void {
    const data = new Uint8Array(bytes).fill(PRIORITIES.indexOf(priority))

    for (let index = 0; index < count; index++) {
      this.dispatch(this.a, { kind: 'send', message: { lane, priority, data, settle() {} } })
    }
  }

  /** Sends messages, and returns how long they take to arrive, up to a minute. */
  time(priority: Priority, bytes: number, count = 1): number {
    const startMs = this.nowMs
    const expectedBytes = this.receivedBytes[priority] + bytes * count
    this.send(priority, bytes, count)

    while (this.receivedBytes[priority] < expectedBytes && this.nowMs < startMs + 60_000) {
      this.after(5)
    }

    return this.nowMs - startMs
  }
}

describe.each([
  { via: 'direct', kbps: 500, waitMaxMs: 750 },
  { via: 'direct', kbps: 2_000, waitMaxMs: 250 },
  { via: 'direct', kbps: 20_000, waitMaxMs: 250 },
  { via: 'relay', kbps: 500, waitMaxMs: 2_000 },
  { via: 'relay', kbps: 2_000, waitMaxMs: 650 },
  { via: 'relay', kbps: 20_000, waitMaxMs: 250 },
] as const)('on a $via carrier of $kbps kbit/s', ({ via, kbps, waitMaxMs }) => {
  const LOAD_MS = 6_000
  const loadBytes = (kbps / 8) * LOAD_MS

  it.each([
    [300, 'messages'],
    [1, 'messages'],
    [1, 'service'],
  ] as const)('a critical message overtakes %i on the lane %s', (count, lane) => {
    const link = new Uplink(via, kbps)
    link.time('critical', 10)
    link.send('normal', loadBytes / count, count, lane)
    link.after(LOAD_MS / 2)

    expect(link.time('critical', 10)).toBeLessThanOrEqual(waitMaxMs)
  })

  it.each([300, 1])('%i messages use its whole rate, and no other carrier', (count) => {
    const link = new Uplink(via, kbps)
    const ways = new Set<PathName | undefined>()
    link.a.onPart = (_, way) => ways.add(way)
    link.b.onPart = () => ways.add(link.b.machine.via)

    expect(link.time('low', loadBytes / count, count)).toBeLessThan(1.1 * LOAD_MS)
    expect([...ways]).toEqual([via])
  })
})

it('the first urgent message of a link overtakes too, although it waits longer', () => {
  const link = new Uplink('direct', 2_000)
  link.send('normal', 10_000, 300)
  link.after(3_000)

  expect(link.time('critical', 10)).toBeLessThan(650)
})

it.each(['normal', 'low'] as const)(
  '%s messages do not give way to a foreign queue',
  (priority) => {
    const link = new Uplink('direct', 20_000)
    link.send(priority, 1_000_000, 60)
    link.after(2_000)

    // Other traffic takes half of the rate, and adds 300 ms to the round trip.
    link.shape(10_000, 180)
    const bytesBefore = link.receivedBytes[priority]
    link.after(24_000)
    expect(link.receivedBytes[priority] - bytesBefore).toBeGreaterThan(0.8 * 30_000_000)

    link.shape(10_000)
    link.time('critical', 10)
    link.after(12_000)
    expect(link.time('critical', 10)).toBeLessThan(250)
  },
)

it('the priorities share the bytes by 8 : 4 : 2 : 1, whatever the sizes of their messages', () => {
  const link = new Uplink('direct', 2_000)
  link.send('critical', 4_000, 2_000)
  link.send('high', 100_000, 50)
  link.send('normal', 2_000, 2_000)
  link.send('low', 20_000, 100)
  link.after(40_000)

  const { receivedBytes } = link
  const shares = PRIORITIES.map((each) => (8 * receivedBytes[each]) / receivedBytes.critical)
  expect(shares.map(Math.round)).toEqual([8, 4, 2, 1])
})

describe('on a path of 100 Mbit/s and 60 ms', () => {
  /** What a megabyte takes without pacing. */
  const UNPACED_MS = 110

  it('only the first burst waits for the rate to be measured, and at most one round trip', () => {
    const link = new Uplink('direct', 100_000)
    expect(link.time('normal', 10_000, 100)).toBeLessThanOrEqual(UNPACED_MS + 60)

    // A quiet chat says nothing about the rate.
    for (let line = 0; line < 5; line++) {
      link.send('normal', 10)
      link.after(2_000)
    }

    expect(link.time('normal', 10_000, 100)).toBeLessThan(1.1 * UNPACED_MS)
  })

  it('the queue becomes short again after the path has slowed down', () => {
    const link = new Uplink('direct', 100_000)
    link.time('normal', 10_000, 100)
    link.shape(2_000)
    link.send('low', 10_000_000)
    link.after(20_000)

    expect(link.time('critical', 10)).toBeLessThan(500)
  })

  it('a path that has become longer is not mistaken for a full one', () => {
    const link = new Uplink('direct', 100_000)
    link.time('normal', 10_000, 100)
    link.shape(100_000, 200)
    link.after(15_000)

    expect(link.time('normal', 15_000_000)).toBeLessThan(6_000)
  })
})

it('a new carrier is not paced by what a faster one has delivered', () => {
  const link = new Uplink('relay', 20_000)
  link.shape(20_000, 100)
  link.time('critical', 10)
  link.send('low', 1_000_000, 60)
  link.after(2_000)

  link.conditions.direct = { ...GOOD_PATH, uplink: { bytesPerMs: 2_000 / 8, queueMs: NEVER } }
  link.opens('direct')
  link.after(1_000)

  expect(link.time('critical', 10)).toBeLessThan(1_000)
})

it("the queue of a carrier's slow start is not mistaken for a full path", () => {
  const ONE_WAY_MS = 150
  const link = new Uplink('direct', 100_000)
  link.shape(100_000, ONE_WAY_MS)
  link.after(10_000)
  link.time('critical', 10)

  // The carrier doubles its rate with each round trip.
  link.shape(4_000, ONE_WAY_MS)
  link.send('normal', 20_000, 1_000)
  for (let kbps = 4_000; kbps < 100_000; kbps *= 2) {
    link.shape(kbps, ONE_WAY_MS)
    link.after(2 * ONE_WAY_MS)
  }

  link.after(2 * ONE_WAY_MS)
  expect(link.receivedBytes.normal).toBeGreaterThan(3_800_000)
})

it('messages that await their verdicts do not hold up the next ones', () => {
  const link = new Uplink('direct', 20_000)
  let count = 0
  link.b.onDelivery = () => count++
  link.send('normal', 1_000, 500)
  link.after(900)

  expect(count).toBe(500)
})

it('a busy carrier that dies is given up', () => {
  const link = new Uplink('direct', 2_000)
  link.send('low', 1_000_000)
  link.after(1_000)

  link.conditions.direct = { ...GOOD_PATH, loss: 1 }
  link.after(4_500)
  expect(link.a.machine.via).toBe('relay')

  link.after(5_000)
  expect(link.receivedBytes.low).toBe(1_000_000)
})
