// Decides which members ask the room to remove expired ones, and when. A room has no timers, so its members take turns. Every client
// computes its turns from the roster and the clock, and all get the same result. If rosters or clocks differ briefly, a member asks
// once more, or those of the next window do.
//
// Members are sorted by address and divided into eight parts. In each window, one member of each part asks. In a room of up to 16, every
// member asks in one of two windows, so one living member is enough. If half of a large room disappears at once, all eight of a window are
// gone with a probability of 1 in 256, and those of two windows with 1 in 65,536.

import { SWEEP_MS, SWEEPERS_PER_WINDOW } from '../room/limits.ts'

/**
 * A client's monotonic time starts at its date, so most members agree on the window. One that has slept, or whose date is wrong, takes its
 * turns as often as the others, but in other windows.
 */
export function windowOf(nowMs: number): number {
  return Math.floor(nowMs / SWEEP_MS)
}

/** Shifts the turns of the parts, so that it does not matter if every second member disappears. */
const STAGGER = 7

/** Returns true if it is the member's turn. `rank`: number of members with a lower address. */
export function onDuty(rank: number, count: number, window: number): boolean {
  if (count <= 1) return false // There is no other member.
  const parts = Math.min(SWEEPERS_PER_WINDOW, count)
  const part = Math.floor((rank * parts) / count)
  const from = Math.ceil((part * count) / parts)
  const size = Math.ceil(((part + 1) * count) / parts) - from
  return rank - from === (window + part * STAGGER) % size
}
