// Compares positions in a room's log.

import type { LogPosition } from './types.ts'

/** Positions in different logs have no order, so neither is after the other. */
export function isAfter(position: LogPosition, other: LogPosition): boolean {
  return position.log === other.log && position.index > other.index
}
