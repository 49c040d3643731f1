// This isolate's circuit breakers, which stop calls to Durable Objects that keep failing. There is
// one table of breakers for each class of objects.

import { BreakerTable } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import { CLASS_CALLS_MIN } from '../../../protocol/core/edge/circuit-breaker/thresholds.ts'
import { resetCounters, startCallSeries } from './counters.ts'

/** We judge the speed of all classes together by as many calls as a breaker needs for one. */
const SLOW_CALLS_MIN = CLASS_CALLS_MIN
const SLOW_SHARE = 0.5

const breakers = new Map<string, BreakerTable>()

/** Gives a class of Durable Objects its circuit breakers, and makes it appear in the metrics. */
export function registerObjectClass(objectClass: string): BreakerTable {
  const table = breakers.get(objectClass) ?? new BreakerTable(Math.random)
  breakers.set(objectClass, table)
  startCallSeries(objectClass)

  return table
}

export function getBreakers(objectClass: string): BreakerTable {
  return breakers.get(objectClass) ?? registerObjectClass(objectClass)
}

export const objectClasses = () => [...breakers.keys()]

/** Returns true if most recent calls were late: they failed, or took over half a second. */
export function areObjectsSlow(nowMs: number): boolean {
  let calls = 0
  let late = 0
  for (const table of breakers.values()) {
    const counts = table.counts(nowMs)
    calls += counts.calls
    late += counts.late
  }

  return calls >= SLOW_CALLS_MIN && late >= calls * SLOW_SHARE
}

/** Called by warm-up.ts, so that its fake request at startup leaves no trace. */
export function resetCountersAndBreakers(): void {
  const classes = objectClasses()
  resetCounters()
  breakers.clear()

  for (const objectClass of classes) {
    registerObjectClass(objectClass)
  }
}
