// Exponential decay, for scores in which old events count for less and less.

/** Returns what is left of `value`. If the clock has gone backwards, nothing has decayed. */
export function decay(value: number, elapsedMs: number, halfLifeMs: number): number {
  return value * 2 ** (-Math.max(0, elapsedMs) / halfLifeMs)
}
