// The outbox, the inboxes and the keys measure their waits in ticks, which their host gives them
// while any of them is waiting.

export const TICK_MS = 500
const TICK_MAX_MS = 5_000

/** The wait for the last messages and keys of a sender that has left. */
export const DEPARTED_TICKS = 6

/** An exchange with another member takes about this many cryptographic operations in a row. */
const OPERATIONS_PER_TICK = 10

/**
 * Returns the time until the next tick, on a device where one operation takes `operationMs`. An
 * overloaded device thus waits longer, instead of asking others and adding to its load.
 */
export function tickIntervalMs(operationMs: number): number {
  return Math.min(Math.max(TICK_MS, OPERATIONS_PER_TICK * operationMs), TICK_MAX_MS)
}
