// Tests the limits on request bodies that are slow to arrive.

import { expect, it } from 'vitest'
import { KIB } from '../../../protocol/core/base/units.ts'
import {
  bodyDeadlineMs,
  SLOW_BODIES_MAX,
  SLOW_BODIES_PER_ADDRESS_MAX,
  SlowBodies,
} from '../../../protocol/core/edge/rate-limit/load-shedder.ts'

const CHUNK_BYTES = 512 * KIB

/** Returns how many slow bodies the address can add. */
function fill(bodies: SlowBodies, address: string, nowMs = 0): number {
  let count = 0
  while (bodies.add({ address, untilMs: nowMs + 10_000 }, nowMs)) {
    count++
  }

  return count
}

it('keeps room for others while a dozen addresses hold all they can, and has a total limit', () => {
  const bodies = new SlowBodies()

  const counts = Array.from({ length: 100 }, (_, address) => fill(bodies, `${address}`))

  expect(counts[0]).toBe(SLOW_BODIES_PER_ADDRESS_MAX)
  expect(counts[12]).toBeGreaterThan(0)
  expect(counts.reduce((sum, count) => sum + count)).toBe(SLOW_BODIES_MAX)
})

it('frees the place of a body that has arrived, or whose deadline has passed', () => {
  const bodies = new SlowBodies()
  const first = { address: 'a', untilMs: 10_000 }
  bodies.add(first, 0)
  fill(bodies, 'a')

  bodies.remove(first)

  expect(fill(bodies, 'a')).toBe(1)
  expect(fill(bodies, 'a', 10_000)).toBe(SLOW_BODIES_PER_ADDRESS_MAX)
})

it('gives a small body seconds, and a chunk of an attachment enough time at 20 kbit/s', () => {
  expect(bodyDeadlineMs(225)).toBeLessThan(11_000)
  expect(bodyDeadlineMs(CHUNK_BYTES)).toBeGreaterThan((8 * CHUNK_BYTES) / 20)
})
