// Stops `Date.now()` for the rest of a test, so that token buckets do not refill and nothing
// expires, however slow the machine is. Timers keep running. In edge tests, the Worker and its
// Durable Objects share the test's isolate, and therefore see the same clock.

import { onTestFinished, vi } from 'vitest'

export interface FrozenClock {
  advance(ms: number): void
  set(atMs: number): void
  /** Returns to the real time before the test has finished. */
  release(): void
}

export function freezeClock(atMs = Date.now()): FrozenClock {
  const now = vi.spyOn(Date, 'now').mockReturnValue(atMs)
  const release = () => now.mockRestore()
  onTestFinished(release)

  return {
    advance(ms) {
      now.mockReturnValue(Date.now() + ms)
    },
    set(toMs) {
      now.mockReturnValue(toMs)
    },
    release,
  }
}

const realNow = Date.now

/**
 * Sets the date this far ahead of the real one, but lets it run. A real client needs that, because
 * it takes a date that stands still for one that is being changed.
 */
export function shiftClock(aheadMs: number): Pick<FrozenClock, 'release'> {
  const now = vi.spyOn(Date, 'now').mockImplementation(() => realNow() + aheadMs)
  const release = () => now.mockRestore()
  onTestFinished(release)

  return { release }
}
