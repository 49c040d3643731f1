// Stops `Date.now()` for the rest of a test, so that token buckets do not refill and nothing
// expires, however slow the machine is. Timers keep running. In edge tests, the Worker and its
// Durable Objects share the test's isolate, and therefore see the same clock.

import { onTestFinished, vi } from 'vitest'

export interface FrozenClock {
  advance(ms: number): void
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
    release,
  }
}
