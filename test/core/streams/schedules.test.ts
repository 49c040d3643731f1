// Runs random schedules of stream operations. STREAM_SCHEDULES sets the number of schedules, and
// STREAM_SEED sets the first seed. All seeds that ever failed are listed here.

import { describe, expect, it } from 'vitest'
import { runSchedule } from './schedule.ts'

const COUNT = Number(process.env.STREAM_SCHEDULES ?? 300)
const FIRST = Number(process.env.STREAM_SEED ?? 1)
const AT_ONCE = 100

/** Seeds that exposed a bug in the past. */
const FAILED_ONCE: readonly number[] = [
  // the link was abandoned twice before the peer learned the new instance, so `abandon` named the
  // wrong instance
  11_435,
  13_291, // the same bug
  15_013, // the same bug, with data in flight
  15_233, // the same bug, at the other peer
]

describe('streams over two links', () => {
  const chunks = Array.from({ length: Math.ceil(COUNT / AT_ONCE) }, (_, i) => FIRST + i * AT_ONCE)
  it.each(chunks)('no byte is lost, repeated or out of order (seeds from %i)', (from) => {
    for (let seed = from; seed < Math.min(from + AT_ONCE, FIRST + COUNT); seed++) {
      runSchedule(seed)
    }

    expect(from).toBeGreaterThan(0)
  })

  it('seeds that once failed now pass', () => {
    for (const seed of FAILED_ONCE) {
      runSchedule(seed)
    }
  })
})
