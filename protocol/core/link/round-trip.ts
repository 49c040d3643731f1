// Estimates round-trip times.

/**
 * An exponential moving average of round-trip times. Each new sample has a weight of one quarter,
 * so a few slow initial samples soon stop affecting the average.
 */
export function smoothed(known: number | undefined, sample: number): number {
  return known === undefined ? sample : known + (sample - known) / 4
}
