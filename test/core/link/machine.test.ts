// Tests the link machine, with one scenario per test.

import { describe, expect, it } from 'vitest'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_MESSAGE_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  RESEND_MIN_MS,
} from '../../../protocol/core/link/limits.ts'
import { lowestCost } from '../../support/cpu-time.ts'
import { GOOD_PATH, World } from './simulation.ts'

const dataFrames = (world: World) => world.a.sent.filter(({ kind }) => kind === 'linkData').length

describe('a message', () => {
  it('arrives once and in order, and is then acknowledged', () => {
    const world = new World()
    world.opens('relay')
    const sendIds = ['one', 'two', 'three'].map((text) => world.sends(world.a, text))
    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(['one', 'two', 'three'])
    expect(sendIds.map((sendId) => world.a.outcomes.get(sendId))).toEqual(
      Array(3).fill('acknowledged'),
    )
    expect(dataFrames(world)).toBe(3)
    expect(world.a.machine.isIdle).toBe(true)
  })

  it('waits for a path', () => {
    const world = new World()
    world.sends(world.a, 'early')
    world.after(60_000)
    expect(world.b.delivered).toEqual([])
    world.opens('relay')
    world.after(100)
    expect(world.b.texts('messages')).toEqual(['early'])
  })

  it('is fragmented and reassembled, up to the maximum size', () => {
    const world = new World()
    world.opens('relay')
    const sendId = world.sends(world.a, 'large', { bytes: LINK_MESSAGE_BYTES_MAX })
    world.after(10_000)
    expect(world.b.texts('messages')).toEqual(['large'])
    expect(world.a.outcomes.get(sendId)).toBe('acknowledged')
    expect(world.b.drops).toEqual([])
  })

  it('is acknowledged immediately once half a window of data has arrived', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'large', { lane: 'streams', bytes: 0.75 * LINK_WINDOW_BYTES })
    world.after(2 * GOOD_PATH.delayMs)
    expect(world.a.machine.bytesInFlight).toBeLessThan(LINK_WINDOW_BYTES / 4)
  })

  it('can be empty', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, '')
    world.sends(world.a, 'after')
    world.after(100)
    expect(world.b.texts('messages')).toEqual(['', 'after'])
  })
})

describe('retransmission', () => {
  it('a lost fragment is sent again after a timeout', () => {
    const world = new World()
    world.opens('relay')
    let lost = 0
    world.passes = (_, { kind }) => kind !== 'linkData' || ++lost > 2
    world.sends(world.a, 'persistent')
    world.after(3 * RESEND_MIN_MS + 100)
    expect(world.b.texts('messages')).toEqual(['persistent'])
    world.after(10_000)
    expect(dataFrames(world)).toBe(3)
  })

  it('losses are repaired within a few round trips, even for 5,000 small messages', () => {
    const world = new World()
    world.opens('relay')
    world.passes = () => false

    for (let i = 0; i < 5_000; i++) {
      world.sends(world.a, `${i}`)
    }

    world.passes = () => true
    world.after(RESEND_MIN_MS + 1_000)
    expect(world.b.delivered.length).toBe(5_000)
    expect(dataFrames(world)).toBe(10_000)
  })

  it('a slow path does not make the link send everything twice', () => {
    const world = new World()
    world.conditions.relay = { delayMs: 700, jitterMs: 0, loss: 0, repeat: 0 }
    world.opens('relay')

    for (let i = 0; i < 20; i++) {
      world.sends(world.a, `${i}`)
      world.after(10_000)
    }

    expect(world.b.delivered.length).toBe(20)
    expect(dataFrames(world)).toBeLessThan(25)
    expect(world.a.machine.roundTripMs('relay')).toBeGreaterThan(1_300)
  })

  it('an outdated acknowledgement does not shrink the send window to zero', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'one')
    world.after(100)
    world.sends(world.a, 'two')
    world.after(100)

    // an acknowledgement with `next` 1 and a window of 0
    const frame = Uint8Array.from([0x31, 0, 0, 0, 100, 0, 0, 0, 0, 1, 0, 0, 0, 0])
    world.dispatch(world.a, { kind: 'frame', path: 'relay', bytes: frame })
    world.sends(world.a, 'three')
    world.sends(world.a, 'four')
    expect(world.a.sent.filter(({ kind }) => kind === 'linkData').length).toBe(4)
  })
})

describe('timeouts', () => {
  it('a timeout fails one message without affecting later ones', () => {
    const world = new World()
    const brief = world.sends(world.a, 'brief', { ttlMs: 1_000 })
    const lasting = world.sends(world.a, 'lasting')
    world.after(999)
    expect(world.a.outcomes.get(brief)).toBeUndefined()
    world.after(1)
    expect(world.a.outcomes.get(brief)).toBe('timeout')
    world.opens('relay')
    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(['lasting'])
    expect(world.a.outcomes.get(lasting)).toBe('acknowledged')
  })

  it('a message times out exactly at its deadline, even at the end of a long queue', () => {
    const world = new World()
    for (let i = 0; i < 500; i++) {
      world.sends(world.a, `${i}`)
    }

    const brief = world.sends(world.a, 'brief', { ttlMs: 250 })
    world.after(249)
    expect(world.a.outcomes.size).toBe(0)
    world.after(1)
    expect([...world.a.outcomes]).toEqual([[brief, 'timeout']])
  })

  it('a message whose deadline has passed fails at once and is not sent', () => {
    const world = new World()
    world.opens('relay')
    const sendId = world.sends(world.a, 'late', { ttlMs: 0 })
    expect(world.a.outcomes.get(sendId)).toBe('timeout')
    expect(dataFrames(world)).toBe(0)
  })

  it('the rest of a partly sent message is still sent after it times out, so that later messages arrive', () => {
    const world = new World()
    world.opens('relay')
    world.passes = (_, { kind }) => kind !== 'linkAck'
    const half = world.sends(world.a, 'half', { bytes: 3 * MIB, ttlMs: 500 })
    const next = world.sends(world.a, 'next')
    world.after(600)
    expect(world.a.outcomes.get(half)).toBe('timeout')
    world.passes = () => true
    world.after(5_000)
    expect(world.a.outcomes.get(next)).toBe('acknowledged')
    expect(world.b.texts('messages').at(-1)).toBe('next')
    expect(world.a.machine.isIdle).toBe(true)
  })

  it('no timer is set when there is nothing to do', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'x')
    world.after(10_000)
    expect(world.a.machine.wakeAtMs).toBeUndefined()
    expect(world.b.machine.wakeAtMs).toBeUndefined()
  })
})

describe('cancellation', () => {
  it('a cancelled message that is still queued is never sent', () => {
    const world = new World()
    const sendId = world.sends(world.a, 'no')
    world.sends(world.a, 'yes')
    world.dispatch(world.a, { kind: 'cancel', sendId })
    world.opens('relay')
    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(['yes'])
    expect(world.a.outcomes.has(sendId)).toBe(false)
  })

  it('abandoning the link fails all pending messages, and later ones still arrive', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'known')
    world.after(100)
    world.breaks('relay')
    const lost = world.sends(world.a, 'lost')
    world.dispatch(world.a, { kind: 'abandon' })
    expect(world.a.outcomes.get(lost)).toBe('abandoned')
    world.opens('relay')
    const found = world.sends(world.a, 'found')
    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(['known', 'found'])
    expect(world.a.outcomes.get(found)).toBe('acknowledged')
  })

  it('the receiver skips abandoned messages that were in flight', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'known')
    world.after(100)
    world.passes = (from) => from !== world.a
    world.sends(world.a, 'large', { bytes: 200_000 })
    world.sends(world.a, 'small')
    world.dispatch(world.a, { kind: 'abandon' })
    world.passes = () => true
    const found = world.sends(world.a, 'found')
    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(['known', 'found'])
    expect(world.a.outcomes.get(found)).toBe('acknowledged')
  })

  it('a peer that has restarted receives every message that it had not acknowledged', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'before')
    world.after(100)
    world.passes = (_, { kind }) => kind !== 'linkAck'
    world.sends(world.a, 'unheard', { bytes: 3 * FRAGMENT_BYTES_MAX })
    world.sends(world.a, 'waiting', { bytes: 2 * LINK_WINDOW_BYTES })
    world.after(100)
    world.passes = () => true
    world.breaks('relay')
    world.b.restarts(201)
    world.opens('relay')
    world.after(5_000)
    expect(world.b.texts('messages').slice(-2)).toEqual(['unheard', 'waiting'])
    expect([...world.a.outcomes.values()]).toEqual(Array(3).fill('acknowledged'))
  })
})

describe('a slow reader', () => {
  it('applies backpressure to the sender, and receives everything when it reads again', () => {
    const world = new World()
    world.b.holding = []
    world.opens('relay')

    for (let i = 0; i < 100; i++) {
      world.sends(world.a, `${i}`, { bytes: 100_000 })
    }

    world.after(60_000)
    const held = world.b.holding.length
    expect(held * 100_000).toBeLessThanOrEqual(LINK_WINDOW_BYTES + 100_000)

    for (let i = 0; i < 200 && world.b.delivered.length < 100; i++) {
      world.consumesAll(world.b)
      world.after(100)
    }

    expect(world.b.texts('messages')).toEqual(Array.from({ length: 100 }, (_, i) => `${i}`))
  })

  it('is protected from a flood of tiny messages', () => {
    const world = new World()
    world.b.holding = []
    world.opens('relay')

    for (let i = 0; i < 60_000; i++) {
      world.sends(world.a, '')
    }

    world.after(60_000)
    expect(world.b.delivered.length).toBeLessThanOrEqual(
      LINK_WINDOW_BYTES / LINK_OVERHEAD_BYTES + 1,
    )
    expect(world.a.machine.waitingMessages).toBeGreaterThan(20_000)
  })

  it('is probed again if its window update was lost', () => {
    const world = new World()
    world.b.holding = []
    world.opens('relay')

    for (let i = 0; i < 30; i++) {
      world.sends(world.a, `${i}`, { bytes: 100_000 })
    }

    world.after(20_000)
    world.passes = (from) => from !== world.b
    world.consumesAll(world.b)
    world.after(100)
    world.passes = () => true
    world.b.holding = undefined
    world.after(20_000)
    expect(world.b.delivered.length).toBe(30)
  })

  it('slows only its own lane', () => {
    const world = new World()
    world.b.holding = []
    world.opens('relay')

    for (let i = 0; i < 30; i++) {
      world.sends(world.a, `${i}`, { bytes: 100_000, lane: 'streams' })
    }

    world.after(5_000)
    world.sends(world.a, 'urgent')
    world.after(100)
    expect(world.b.texts('messages')).toEqual(['urgent'])
  })
})

describe('with many queued messages', () => {
  /** Returns the CPU time per message, from sending to delivery. */
  function costOfEach(count: number): number {
    const world = new World()
    const before = process.cpuUsage()

    for (let i = 0; i < count; i++) {
      world.sends(world.a, `${i}`, { ttlMs: 1_000 + i })
    }

    world.opens('relay')
    world.after(30_000)
    const { user, system } = process.cpuUsage(before)
    expect(world.b.delivered.length).toBe(count)

    return (user + system) / count
  }

  it('the cost per message does not grow with the length of the queue', () => {
    const limit = 5 * lowestCost(() => costOfEach(1_000))
    expect(lowestCost(() => costOfEach(20_000), limit)).toBeLessThan(limit)
  })
})

describe('a relay with little capacity', () => {
  it('is not reported as unanswered while it drops some fragments and delivers others', () => {
    const world = new World()
    let freeAtMs = 0

    // This relay passes 5 Mbit/s with bursts of a second, and drops the rest.
    world.passes = (_, frame) => {
      if (frame.kind !== 'linkData') {
        return true
      }

      if (freeAtMs > world.nowMs + 1_000) {
        return false
      }

      freeAtMs = Math.max(freeAtMs, world.nowMs) + frame.fragment.length / 625
      return true
    }

    world.opens('relay')
    world.sends(world.a, 'large', { bytes: 10 * MIB })
    world.after(290_000)
    expect([world.b.texts('messages'), world.a.unanswered]).toEqual([['large'], 0])
  })

  it('is reported after 7.5 s without progress, and no sooner if round trips were slow', () => {
    for (const delayMs of [20, 1_100]) {
      const world = new World()
      world.conditions.relay = { ...GOOD_PATH, delayMs }
      world.opens('relay')

      for (const text of ['one', 'two', 'three', 'four']) {
        world.sends(world.a, text)
        world.after(3_000)
      }

      world.passes = () => false
      world.sends(world.a, 'lost')
      world.after(7_400)
      expect(world.a.unanswered).toBe(0)
      world.after(delayMs === 20 ? 200 : 8_000)
      expect(world.a.unanswered).toBe(1)
    }
  })

  it('gets no more than the reduced window, even if more was in flight on the previous path', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'large', { bytes: 4 * MIB })
    world.breaks('relay')
    const before = dataFrames(world)
    world.a.machine.limitWindow(2 * (FRAGMENT_BYTES_MAX + LINK_OVERHEAD_BYTES))
    world.opens('relay')

    for (let roundTrips = 1; roundTrips <= 25; roundTrips++) {
      expect(dataFrames(world) - before).toBeLessThanOrEqual(2 * roundTrips)
      world.after(2 * GOOD_PATH.delayMs)
    }

    world.after(5_000)
    expect([world.b.texts('messages'), world.b.drops]).toEqual([['large'], []])
  })
})
