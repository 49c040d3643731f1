// Tests critical messages, which a link sends on both of its paths.

import { describe, expect, it } from 'vitest'
import { GOOD_PATH, seeded, World } from './simulation.ts'

function bothPaths(seed = 1): World {
  const world = new World(seeded(seed))
  world.conditions.relay = { ...GOOD_PATH, delayMs: 25 }
  world.opens('relay')
  world.opens('direct')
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
      expect(world.b.texts('messages')).toEqual([])
      world.after(1)
      expect(world.b.texts('messages')).toEqual(['earlier', 'urgent'])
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

    expect(world.b.texts('messages')).toHaveLength(20)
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
      const conditions = { delayMs: 10, jitterMs: 80, loss: 0.1, repeat: 0.1 }
      world.conditions = { relay: conditions, direct: conditions }
      const texts = Array.from({ length: 60 }, (_, i) => `${i}`)
      for (const [i, text] of texts.entries()) {
        world.sends(world.a, text, { priority: i % 3 === 0 ? 'normal' : 'critical' })

        if (i === 30) {
          world.breaks(seed % 2 === 0 ? 'relay' : 'direct')
        }

        if (i === 40) {
          world.opens(seed % 2 === 0 ? 'relay' : 'direct')
        }

        world.after(15)
      }

      world.after(120_000)
      expect(world.b.texts('messages')).toEqual(texts)
      expect([...world.a.outcomes.values()]).toEqual(texts.map(() => 'acknowledged'))
    }
  })
})
