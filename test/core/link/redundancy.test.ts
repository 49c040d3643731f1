// Tests what a link sends more than once: critical messages on both paths, and copies of datagrams
// on a lossy direct path.

import { describe, expect, it } from 'vitest'
import { FAIR, seeded, World } from './simulation.ts'

function bothPaths(seed = 1): World {
  const world = new World(seeded(seed))
  world.weather.relay = { ...FAIR, delayMs: 25 }
  world.opens('relay')
  world.opens('webrtc')
  world.after(1_000)
  return world
}

const countOf = (world: World, kind: string) =>
  world.a.sent.filter((frame) => frame.kind === kind).length

describe('a critical message', () => {
  it.each([
    ['critical', 'auto', 25],
    ['critical', 'off', 525],
    ['high', 'auto', 525],
  ] as const)(
    'with priority %s and redundancy %s, survives a dead direct path in %i ms',
    (priority, redundancy, ms) => {
      const world = bothPaths()
      world.settings.redundancy = redundancy
      world.passes = (_from, _frame, path) => path === 'relay'
      world.sends(world.a, 'earlier')
      world.sends(world.a, 'urgent', { priority })
      world.after(ms - 1)
      expect(world.b.texts('control')).toEqual([])
      world.after(1)
      expect(world.b.texts('control')).toEqual(['earlier', 'urgent'])
      world.after(1_000)
      expect([...world.a.outcomes.values()]).toEqual(['acknowledged', 'acknowledged'])
      expect(world.a.machine.path).toBe('relay')
    },
  )

  it('does not make a healthy direct path look silent when only the copy is acknowledged', () => {
    const world = bothPaths()
    for (let i = 0; i < 10; i++) {
      world.sends(world.a, 'first', { priority: 'critical' })
      world.after(2)
      world.sends(world.a, 'second', { priority: 'critical' })
      world.after(1_000)
    }
    expect(world.b.texts('control')).toHaveLength(20)
    expect(world.a.direct).toEqual(['directResponsive'])
  })

  it('takes one path if it is large, or belongs to another lane', () => {
    const world = bothPaths()
    world.sends(world.a, 'large', { priority: 'critical', bytes: 100_000 })
    world.sends(world.a, 'presence', { priority: 'critical', lane: 'replies' })
    expect(countOf(world, 'linkData')).toBe(3)
  })

  it('arrives once and in order although both paths lose, repeat and reorder frames', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const world = bothPaths(seed)
      const weather = { delayMs: 10, jitterMs: 80, loss: 0.1, repeat: 0.1 }
      world.weather = { relay: weather, webrtc: weather }
      const texts = Array.from({ length: 60 }, (_, i) => `${i}`)
      for (const [i, text] of texts.entries()) {
        world.sends(world.a, text, { priority: i % 3 === 0 ? 'normal' : 'critical' })
        if (i === 30) world.breaks(seed % 2 === 0 ? 'relay' : 'webrtc')
        if (i === 40) world.opens(seed % 2 === 0 ? 'relay' : 'webrtc')
        world.after(15)
      }
      world.after(120_000)
      expect(world.b.texts('control')).toEqual(texts)
      expect([...world.a.outcomes.values()]).toEqual(texts.map(() => 'acknowledged'))
    }
  })
})

describe('datagrams on a direct path', () => {
  /**
   * Sends datagrams at 60 Hz in packets that are lost as a whole. Returns the percentage lost, and
   * the frames sent for each datagram.
   */
  function play(world: World, loss: number, count = 3_000) {
    const random = seeded(7)
    world.a.sent.length = world.b.datagrams.length = 0
    for (let i = 0; i < count; i++) {
      const isLost = random() < loss
      world.passes = (from, frame) => !isLost || from === world.b || frame.kind !== 'linkDatagram'
      world.give(world.a, { kind: 'datagram', data: new TextEncoder().encode(`${world.nowMs}`) })
      world.after(16)
    }
    world.after(1_000)
    expect(new Set(world.b.datagrams).size).toBe(world.b.datagrams.length)
    return {
      lost: 100 * (1 - world.b.datagrams.length / count),
      frames: countOf(world, 'linkDatagram') / count,
    }
  }

  it('are repeated more often as the loss rises, and not at all once it has ended', () => {
    const world = bothPaths()
    expect(play(world, 0)).toEqual({ lost: 0, frames: 1 })
    const results = [0.02, 0.1, 0.2].map((loss) => play(world, loss))
    for (const { lost } of results) expect(lost).toBeLessThan(1)
    expect(results.map(({ frames }) => Math.round(frames))).toEqual([2, 3, 4])
    play(world, 0, 1_000)
    expect(play(world, 0)).toEqual({ lost: 0, frames: 1 })
  })

  it('are repeated once on a distant path, and never with redundancy off', () => {
    const world = new World()
    world.weather.webrtc = { ...FAIR, delayMs: 110 }
    world.opens('webrtc')
    world.after(1_000)
    expect(play(world, 0).frames).toBeCloseTo(2)
    world.settings.redundancy = 'off'
    expect(play(world, 0.2).frames).toBe(1)
  })

  it('keep arriving after the peer has lost its link and numbers them from the start', () => {
    const world = bothPaths()
    play(world, 0, 300)
    world.breaks('webrtc')
    world.a.begins(101)
    world.opens('webrtc')
    world.after(1_000)
    expect(play(world, 0, 300).lost).toBe(0)
  })
})
