// The monotonic clock. clock.ts exports it too.

// Starting at the current Unix time keeps the clock far from zero, which the state machines use to
// mean "long ago".
let monotonicMs = Date.now()
let lastReadingMs = performance.now()

/**
 * Monotonic time in whole milliseconds. Only the difference between two readings in the same page
 * or process is meaningful.
 */
export function nowMs(): number {
  const readingMs = performance.now()

  // Summing the differences between readings keeps the clock monotonic even when a test replaces
  // `performance`.
  monotonicMs += Math.max(0, readingMs - lastReadingMs)
  lastReadingMs = readingMs

  // The extra microsecond compensates for the floating-point error that the additions accumulate.
  return Math.floor(monotonicMs + 0.001)
}

/** Maximum delay that `setTimeout` supports, which is about 24 days. */
export const TIMER_MAX_MS = 2 ** 31 - 1
