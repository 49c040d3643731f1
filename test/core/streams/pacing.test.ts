// Tests that streams fill a link without filling its queue. The simulated uplink drops what does
// not fit into that queue, and a direct path takes seconds to recover from such a loss.

import { expect, it } from 'vitest'
import { GOOD_PATH, type PathConditions } from '../link/simulation.ts'
import { StreamsWorld } from './simulation.ts'

const MB = 1_000_000
const STEP_MS = 10
const STALLED_MS = 60_000

function pathOf(megabits: number, roundTripMs: number): PathConditions {
  const uplink = { bytesPerMs: megabits * 125, queueMs: 300 }
  return { ...GOOD_PATH, delayMs: roundTripMs / 2, uplink }
}

function connect(path: 'direct' | 'relay', conditions: PathConditions): StreamsWorld {
  const streams = new StreamsWorld()
  streams.world.conditions[path] = conditions
  streams.world.opens(path)

  return streams
}

/** Returns how long the transfer took, and the longest that a chat message would have queued. */
function transfer({ world, a, b }: StreamsWorld, bytes: number, onHalfway = () => {}) {
  const id = a.opens()!
  const startedAtMs = world.nowMs
  let queueMs = 0
  a.writes(id, bytes)

  const runUntil = (receivedBytes: number) => {
    while ((b.known.get(id)?.in.received ?? 0) < receivedBytes) {
      world.after(STEP_MS)
      queueMs = Math.max(queueMs, world.a.uplinkFreeAtMs - world.nowMs)

      if (world.nowMs - startedAtMs > STALLED_MS) {
        throw new Error('the transfer has stalled')
      }
    }
  }

  runUntil(bytes / 2)
  onHalfway()
  runUntil(bytes)

  return { elapsedMs: world.nowMs - startedAtMs, queueMs }
}

it.each([
  ['direct', 10, 3_700, 170],
  ['relay', 10, 3_700, 170],
  ['direct', 5, 7_000, 220],
] as const)(
  'keeps the queue of a %s path with %i Mbit/s short',
  (path, rate, maxMs, queueMsMax) => {
    const { elapsedMs, queueMs } = transfer(connect(path, pathOf(rate, 60)), 4 * MB)

    expect(elapsedMs).toBeLessThan(maxMs)
    expect(queueMs).toBeLessThan(queueMsMax)
  },
)

it.each([
  [1_000, 2],
  [200, 60],
  [40, 300],
])('fills a link of %i Mbit/s and %i ms within ten round trips', (megabits, roundTripMs) => {
  const { elapsedMs } = transfer(connect('direct', pathOf(megabits, roundTripMs)), 12 * MB)

  // The receiver may delay each acknowledgement by 10 ms.
  const sendingMs = (12 * MB) / (megabits * 125)
  expect(elapsedMs).toBeLessThan(sendingMs + 10 * (roundTripMs + 10))
})

it('speeds up again after moving from a short direct path to a distant relay', () => {
  const streams = connect('direct', pathOf(40, 2))
  const { world } = streams
  world.conditions.relay = pathOf(40, 200)
  world.opens('relay')

  const { elapsedMs } = transfer(streams, 12 * MB, () => world.breaks('direct'))
  expect(elapsedMs).toBeLessThan(4_000)
})

it('does not overflow a slow relay with the window of a fast direct path', () => {
  const streams = connect('direct', pathOf(1_000, 2))
  const { world } = streams
  world.conditions.relay = pathOf(10, 60)
  world.opens('relay')
  transfer(streams, 4 * MB)
  world.after(100)

  world.breaks('direct')
  expect(transfer(streams, 4 * MB).elapsedMs).toBeLessThan(3_700)
})

it('measures the path again after a pause', () => {
  const streams = connect('direct', pathOf(40, 2))
  transfer(streams, MB)
  streams.world.conditions.direct = pathOf(40, 200)
  streams.world.after(5_000)

  expect(transfer(streams, 8 * MB).elapsedMs).toBeLessThan(4_000)
})
