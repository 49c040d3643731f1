// Estimates round-trip times, and derives from them when a path counts as unresponsive.

import { PATH_SILENCE_MIN_MS, PATH_SILENCE_MS, PATH_SILENCE_USUAL_MAX_MS } from './limits.ts'

/** Returns how long an answer may be outstanding before the path counts as silent. */
export function silentAfterMs(roundTripMs: number, jitterMs: number): number {
  const usualMs = Math.min(PATH_SILENCE_USUAL_MAX_MS, 4 * roundTripMs + 4 * jitterMs)
  return Math.min(PATH_SILENCE_MS, Math.max(PATH_SILENCE_MIN_MS, usualMs, 2 * roundTripMs + 4 * jitterMs))
}

/**
 * An exponential moving average of round-trip times. Each new sample has a weight of one quarter, so a few slow initial samples soon stop
 * affecting the average.
 */
export function smoothed(known: number | undefined, sample: number): number {
  return known === undefined ? sample : known + (sample - known) / 4
}
