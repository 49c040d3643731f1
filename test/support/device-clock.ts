// The clock of a feature's host, for tests that have no edge.

import type { Edge } from '../../client/core/edge/edge.ts'
import { EdgeClock } from '../../client/core/edge/edge-clock.ts'

/** Returns a clock that shows the device's date. With a signal, it also follows sleeps and changes of the date until that is aborted. */
export function deviceClock(closed = AbortSignal.abort()): EdgeClock {
  return new EdgeClock({ named: [], current: {} as Edge }, closed)
}
