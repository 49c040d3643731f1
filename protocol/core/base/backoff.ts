// Exponential backoff for everything that retries, and exponential decay.

import type { Random } from './machine-interface.ts'

/** How long a refused client waits, because the operator may raise a quota at any time. */
export const QUOTA_RETRY_MS = 60_000

/**
 * Returns the delay before a retry: `baseMs` for retry number 0, then twice as long each time, up
 * to `maxMs`.
 *
 * With `random`, the result is a random value between half of that delay and the full delay. Use
 * this jitter wherever many clients may fail at the same moment, so that they do not all retry
 * together.
 *
 * @example
 * backoffMs(3, 500, 30_000) // 4000
 */
export function backoffMs(retry: number, baseMs: number, maxMs: number, random?: Random): number {
  const delayMs = Math.min(maxMs, baseMs * 2 ** retry)
  return random === undefined ? delayMs : (delayMs * (1 + random())) / 2
}

/**
 * Returns what is left of a score in which old events count for less and less. If the clock has
 * gone backwards, nothing has decayed.
 */
export function decay(value: number, elapsedMs: number, halfLifeMs: number): number {
  return value * 2 ** (-Math.max(0, elapsedMs) / halfLifeMs)
}
