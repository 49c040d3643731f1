// Tests the loss rate that a link reports for its direct path when a page freezes, as it does for a
// long task or garbage collection. That rate decides whether a client reports itself as healthy.

import { expect, it } from 'vitest'
import { PathMonitor } from '../../protocol/core/link/path-monitor.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { LOSS_HEALTHY } from '../../protocol/monitoring/limits.ts'
import { World } from '../core/link/simulation.ts'

/** Links two peers. `a` is the polite one, which leaves the pings of an idle path to `b`. */
function linkPeers(): World {
  const world = new World()
  world.opens('relay')
  world.opens('direct')

  const monitor = new PathMonitor(undefined, {}, { polite: true })
  world.a.monitor = monitor
  world.dispatch(world.a, { kind: 'pathUp', path: 'direct', monitor })
  world.after(60_000)

  return world
}

/** Sends a message that `b` handles only after this delay, along with everything that follows. */
function freezePeer(world: World, ms: number): void {
  const waiting: (() => void)[] = []
  world.passes = (from, frame, path) => {
    const bytes = encode(frame)
    waiting.push(() => world.dispatch(world.other(from), { kind: 'frame', path, bytes }))
    return false
  }
  world.sends(world.a, 'hello')
  world.after(ms)

  world.passes = () => true
  for (const deliver of waiting) {
    deliver()
  }
}

/** Sends ten messages a second, which leaves no pause in which the path would be pinged. */
function keepBusy(world: World, seconds: number): void {
  for (let sent = 0; sent < 10 * seconds; sent++) {
    world.sends(world.a, 'move')
    world.after(100)
  }
}

const lossOf = (world: World) => world.a.monitor?.quality.loss

it.each([1_200, 3_000, 30_000])('one freeze of %i ms does not make a path lossy', (ms) => {
  const world = linkPeers()
  freezePeer(world, ms)
  world.after(1_000)

  expect(world.a.machine.path).toBe('direct')
  expect(lossOf(world)).toBeLessThanOrEqual(LOSS_HEALTHY)
})

it.each([
  ['busy', (world: World) => keepBusy(world, 30)],
  ['quiet', (world: World) => world.after(180_000)],
])('a %s path recovers from a series of freezes', (_, carryOn) => {
  const world = linkPeers()
  for (let freezes = 0; freezes < 4; freezes++) {
    freezePeer(world, 1_200)
    world.after(100)
  }
  expect(lossOf(world)).toBeGreaterThan(LOSS_HEALTHY)

  carryOn(world)
  expect(lossOf(world)).toBeLessThanOrEqual(LOSS_HEALTHY)
})
