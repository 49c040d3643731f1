// The client's clocks.
//
// - `nowMs` is monotonic. Use it for every duration: timeouts, backoff, rate limits and round
//   trips. It is not affected by changes to the system clock. On some platforms it stands still
//   while the device sleeps, and on others it keeps running.
// - `leaseClockMs` also counts sleep. Use it to renew anything that expires on another machine's
//   clock, such as TURN credentials.
// - `wallClockMs` is the device's system time. Use it for timestamps that are stored. It may be
//   wrong, and it may jump in either direction. Features that sign or verify dates use
//   `host.edge.clock`, which is corrected by the edge (edge/edge-clock.ts).
//
// Never compare readings of different clocks. clock-watch.ts reports when the device has slept or
// its date was changed.

import { type Alarm, setAlarm } from './alarms.ts'
import { nowMs, TIMER_MAX_MS } from './monotonic-time.ts'

export { type Alarm, nowMs, setAlarm, TIMER_MAX_MS }

/** A source of time. Simulations pass in a virtual one. */
export interface Time {
  readonly nowMs: () => number
  /** Calls `ring` once, at `atMs` or soon after, but never synchronously. */
  readonly setAlarm: (atMs: number, ring: () => void) => Alarm
}

/** The real monotonic clock, which state machines use unless they are given a different one. */
export const REAL_TIME: Time = { nowMs, setAlarm }

/** The device's wall-clock time, in milliseconds since 1970. */
export function wallClockMs(): number {
  return Date.now()
}

/**
 * If the wall clock and the monotonic clock drift apart by less than this, we treat it as routine
 * time synchronization.
 */
export const CLOCK_JUMP_MIN_MS = 5_000

/** The sum of the wall clock's forward jumps. */
let sleptMs = 0
/**
 * How far the wall clock was ahead of the monotonic clock after its latest jump. `nowMs` starts at
 * the wall clock's time, so this starts at zero.
 */
let dateAheadMs = 0

/**
 * Monotonic time plus the time that the device has slept. Setting the system clock forward is
 * indistinguishable from sleep and is counted as sleep, so a lease may be renewed early, but never
 * late.
 */
export function leaseClockMs(): number {
  recordClockJump()
  return nowMs() + sleptMs
}

/** Adds any forward jump of the wall clock since the last call to the time that we have slept. */
export function recordClockJump(): void {
  // Normally both clocks advance together, and their distance stays at `dateAheadMs`. If the
  // monotonic clock stood still during sleep, the distance has grown by the length of that sleep.
  const jumpMs = wallClockMs() - nowMs() - dateAheadMs
  if (Math.abs(jumpMs) >= CLOCK_JUMP_MIN_MS) {
    dateAheadMs += jumpMs
    sleptMs += Math.max(0, jumpMs)
  }
}
