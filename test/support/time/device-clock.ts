// Provides the clock that a feature's host needs, for tests that run without an edge.

import type { Edge } from '../../../client/core/edge/edge.ts'
import { EdgeClock } from '../../../client/core/edge/edge-clock.ts'

/**
 * Returns a clock that reports the device's date. If a signal is given, the clock also tracks sleep
 * and date changes until the signal is aborted.
 */
export function deviceClock(closed = AbortSignal.abort()): EdgeClock {
  return new EdgeClock({ configured: [], current: {} as Edge }, closed)
}
