// Tests which path a link uses for its messages, and what happens when that path breaks.

import { describe, expect, it } from 'vitest'
import { PATH_SILENCE_MAX_MS, PATH_SILENCE_MIN_MS } from '../../../protocol/core/link/limits.ts'
import { PATH_PROBATION_MS, STREAMS_SILENCE_MS } from '../../../protocol/core/link/path-monitor.ts'
import { PATH_PING_MS } from '../../../protocol/core/link/ping-schedule.ts'
import { GOOD_PATH, World } from './simulation.ts'

function bothPaths(): World {
  const world = new World()
  world.opens('relay')
  world.opens('direct')
  world.after(1_000)

  return world
}

function chat(world: World, seconds: number): void {
  for (let sent = 0; sent < seconds; sent++) {
    world.sends(world.a, 'hello')
    world.after(1_000)
  }
}

describe('streams', () => {
  it('send each fragment only once on a congested direct path, while ordinary messages switch to the relay', () => {
    const world = bothPaths()
    world.conditions.direct = { ...GOOD_PATH, delayMs: 2_000 }

    for (let i = 0; i < 20; i++) {
      world.sends(world.a, `${i}`, { lane: 'streams', bytes: 60_000 })
      world.after(1_000)

      if (i === 0) {
        expect(world.a.machine.path).toBe('relay')
      }
    }

    world.after(5_000)
    expect(world.b.delivered.map(({ via }) => via)).toEqual(Array(20).fill('direct'))
    expect(world.a.sent.filter(({ kind }) => kind === 'linkData')).toHaveLength(20)
  })

  it.each([
    ['both directions', false, STREAMS_SILENCE_MS + 1_000],
    ['one direction', true, 2 * STREAMS_SILENCE_MS],
  ])('switch to the relay after the direct path has failed in %s', (_, isOneWay, withinMs) => {
    const world = bothPaths()
    world.passes = (from, _frame, path) => path !== 'direct' || (isOneWay && from === world.b)
    world.sends(world.a, 'file', { lane: 'streams' })

    for (let ms = 0; ms < withinMs; ms += 100) {
      world.sends(world.b, 'talk')
      world.after(100)
    }

    expect(world.b.delivered).toEqual([{ lane: 'streams', text: 'file', via: 'relay' }])
  })

  it('switch to the relay immediately when the direct path closes', () => {
    const world = bothPaths()
    world.passes = (_from, _frame, path) => path !== 'direct'
    world.sends(world.a, 'file', { lane: 'streams' })
    world.after(1_000)
    world.breaks('direct')
    world.after(GOOD_PATH.delayMs)
    expect(world.b.texts('streams')).toEqual(['file'])
  })
})

describe('a direct path', () => {
  it('is used as soon as it opens, and abandoned without loss if it never answers', () => {
    const world = new World()
    world.opens('relay')
    world.passes = (_from, _frame, path) => path !== 'direct'
    world.opens('direct')
    expect(world.a.machine.path).toBe('direct')

    world.sends(world.a, 'first')
    world.after(PATH_SILENCE_MAX_MS + 100)
    expect(world.b.delivered).toEqual([{ lane: 'messages', text: 'first', via: 'relay' }])

    world.passes = () => true
    world.after(PATH_SILENCE_MAX_MS + 100)
    expect(world.a.machine.path).toBe('direct')
    expect(world.a.direct).toEqual(['directSilent', 'directResponsive'])
  })

  it('is abandoned without losing messages when it goes silent, and is used again when it recovers', () => {
    const world = bothPaths()
    world.passes = (_from, _frame, path) => path !== 'direct'
    world.sends(world.a, 'into the void')
    world.after(PATH_PING_MS + PATH_SILENCE_MAX_MS + 200)
    expect(world.b.delivered.map(({ text, via }) => [text, via])).toEqual([
      ['into the void', 'relay'],
    ])
    expect(world.a.direct).toEqual(['directResponsive', 'directSilent'])
    world.passes = () => true
    world.after(PATH_SILENCE_MIN_MS + PATH_PROBATION_MS + 200)
    expect(world.a.machine.path).toBe('direct')
    expect(world.a.direct).toEqual(['directResponsive', 'directSilent', 'directResponsive'])
  })

  it('is abandoned within a second, without losing messages, when it breaks under load', () => {
    const world = bothPaths()
    for (let i = 0; i < 40; i++) {
      if (i === 10) {
        world.passes = (_from, _frame, path) => path !== 'direct'
      }

      world.sends(world.a, `${i}`)
      world.after(50)

      // Ten messages were sent before the path broke. One second later, the following messages have
      // arrived through the relay.
      if (i === 30) {
        expect(world.b.delivered.length).toBeGreaterThan(20)
      }
    }

    world.after(1_000)
    expect(world.b.texts('messages')).toEqual(Array.from({ length: 40 }, (_, i) => `${i}`))
  })

  it('reports its round-trip time, its jitter and the fraction of responses that were overdue', () => {
    const world = new World()
    world.opens('relay')
    world.opens('direct')
    world.after(30_000)
    expect(world.a.machine.roundTripMs('direct')).toBeGreaterThan(0)
    expect(world.a.monitor?.quality).toEqual({ jitterMs: 0, loss: 0 })

    world.passes = (_from, frame) => frame.kind !== 'linkPing' || frame.token % 2 === 0
    world.after(120_000)
    expect(world.a.monitor?.quality.loss).toBeGreaterThan(0.3)

    world.passes = () => true
    world.after(240_000)
    expect(world.a.monitor?.quality.loss).toBeLessThan(0.1)
  })

  it('is also abandoned if it works in only one direction', () => {
    const world = bothPaths()
    world.passes = (from, _frame, path) => path !== 'direct' || from === world.b

    for (let i = 0; i < 100; i++) {
      world.sends(world.a, `${i}`)
      world.sends(world.b, `${i}`)
      world.after(100)
    }

    expect(world.a.machine.path).toBe('relay')
    expect(world.b.texts('messages')).toHaveLength(100)
  })

  it('must prove stable for longer after each failure before it is used again', () => {
    const world = bothPaths()
    const backAfterMs: number[] = []

    for (let flap = 0; flap < 4; flap++) {
      world.passes = (_from, _frame, path) => path !== 'direct'
      world.after(PATH_PING_MS + PATH_SILENCE_MAX_MS + 200)
      expect(world.a.machine.path).toBe('relay')
      world.passes = () => true
      const fromMs = world.nowMs

      while (world.a.machine.path !== 'direct') {
        world.after(50)
      }

      backAfterMs.push(world.nowMs - fromMs)
    }

    for (let i = 1; i < 4; i++) {
      expect(backAfterMs[i] as number).toBeGreaterThan(backAfterMs[i - 1] as number)
    }

    expect(backAfterMs[3] as number).toBeGreaterThan(8 * PATH_PROBATION_MS)
  })

  it.each([400, 600, 1_200, 1_400])(
    'is used again after a series of outages if its round trip takes %i ms',
    (roundTripMs) => {
      // The relay is unaffordable, so the link takes it only while the direct path is in doubt.
      const world = new World()
      world.cents.relay = Number.POSITIVE_INFINITY
      world.conditions.direct = { ...GOOD_PATH, delayMs: roundTripMs / 2 }
      world.opens('relay')
      world.opens('direct')
      chat(world, 5)

      for (let outages = 0; outages < 6; outages++) {
        world.passes = (_from, _frame, path) => path !== 'direct'
        chat(world, 4)
        world.passes = () => true
        chat(world, 2)
      }
      expect(world.a.machine.path).toBe('relay')

      world.a.pathsTaken.length = 0
      chat(world, 60)
      expect(world.a.pathsTaken).toEqual(['direct'])
    },
  )

  it('is used even while silent if there is no other path', () => {
    const world = new World()
    world.opens('direct')
    world.after(1_000)
    world.passes = () => false
    world.after(PATH_PING_MS + PATH_SILENCE_MAX_MS + 200)
    expect(world.a.machine.path).toBe('direct')
    world.passes = () => true
    world.after(PATH_SILENCE_MAX_MS + 200)
    expect(world.a.direct).toEqual(['directResponsive', 'directSilent', 'directResponsive'])
  })

  it('a datagram is sent once if a path is up, and is dropped otherwise', () => {
    const world = new World()
    const datagram = (text: string) =>
      world.dispatch(world.a, { kind: 'datagram', data: new TextEncoder().encode(text) })
    datagram('nowhere')
    world.opens('relay')
    datagram('relayed')
    world.after(10_000)
    expect(world.b.datagrams).toEqual(['relayed'])
  })

  it('a late acknowledgement of some messages causes no wake-up loop', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'one')
    world.passes = (from) => from === world.b
    world.sends(world.a, 'lost')
    world.dispatch(world.a, { kind: 'pathDown', path: 'relay' })
    world.after(60_000)
    expect([...world.a.outcomes.values()]).toEqual(['acknowledged'])
  })

  it('closing a path before an acknowledgement does not cause a wake-up loop', () => {
    const world = new World()
    world.opens('relay')
    world.sends(world.a, 'one')
    world.sends(world.a, 'two')
    world.dispatch(world.a, { kind: 'pathDown', path: 'relay' })
    world.after(60_000) // the first acknowledgement arrives while no path is up
    expect(world.b.texts('messages')).toEqual(['one', 'two'])
  })
})
