// Tests the copies of datagrams on a lossy direct path. Unlike WebRTC, the simulated path never
// retransmits, so these tests show that the mechanism works, and not what it gains.

import { describe, expect, it } from 'vitest'
import { createRepeater } from '../../protocol/connections/error-correction.ts'
import { GOOD_PATH, seeded, World } from '../core/link/simulation.ts'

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
      world.dispatch(world.a, {
        kind: 'datagram',
        data: new TextEncoder().encode(`${world.nowMs}`),
      })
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
    world.settings.repeater = createRepeater
    expect(play(world, 0)).toEqual({ lost: 0, frames: 1 })
    const results = [0.02, 0.1, 0.2].map((loss) => play(world, loss))
    for (const { lost } of results) {
      expect(lost).toBeLessThan(1)
    }

    expect(results.map(({ frames }) => Math.round(frames))).toEqual([2, 3, 4])
    play(world, 0, 1_000)
    expect(play(world, 0)).toEqual({ lost: 0, frames: 1 })
  })

  it('are sent once by default, and repeated once error correction is turned on', () => {
    const world = bothPaths()
    expect(play(world, 0.2, 300).frames).toBe(1)

    world.settings.repeater = createRepeater
    expect(play(world, 0.2, 300).frames).toBeGreaterThan(2)
  })

  it('keep arriving after the peer has lost its link and numbers them from the start', () => {
    const world = bothPaths()
    world.settings.repeater = createRepeater
    play(world, 0, 300)
    world.breaks('direct')
    world.a.restarts(101)
    world.opens('direct')
    world.after(1_000)
    expect(play(world, 0, 300).lost).toBe(0)
  })
})
