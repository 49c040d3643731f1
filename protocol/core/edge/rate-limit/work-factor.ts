// Raises the proof of work for addresses that send many requests.

import { PRESSURE_BITS_MAX } from './request-limits.ts'

/** Returns the extra bits for a bucket that is `used` from 0 to 1: none up to a quarter, then one for each eighth. */
export function pressureBits(used: number): number {
  return Math.min(PRESSURE_BITS_MAX, Math.max(0, Math.ceil((used - 0.25) * 8 - 1e-9)))
}
