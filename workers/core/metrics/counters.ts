// This isolate's counters and circuit breakers. An edge runs in many isolates, and each counts only
// the requests that it handles.
//
// The middleware and object-calls.ts update the counters, and GET /metrics serves them. Some events
// are also counted as *unreported*, until the monitoring feature takes them for its next report.

import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { BreakerTable } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import { CLASS_CALLS_MIN } from '../../../protocol/core/edge/circuit-breaker/thresholds.ts'
import { addMetric, type Metrics } from '../../../protocol/core/edge/metrics.ts'
import { Counter, Histogram, labels, NO_LABELS } from './prometheus.ts'

const CALL_OUTCOMES = [
  'succeeded',
  'refused',
  'failed',
  'timeout',
  'open-object',
  'open-class',
] as const

/**
 * `refused` means that the object rejected the arguments. `open-…` means that an open circuit
 * breaker prevented the call.
 */
export type ObjectCallOutcome = (typeof CALL_OUTCOMES)[number]

export const EXPORT_OUTCOMES = ['exported', 'failed', 'dropped'] as const

/** Returns the labels of one series for each value of a label. */
function seriesFor(name: string, values: readonly string[]) {
  return values.map((value) => labels({ [name]: value }))
}

const newCounters = () => ({
  requests: new Counter(),
  durations: new Histogram(),
  refusals: new Counter(),
  upgrades: new Counter(),
  calls: new Counter(),
  callDurations: new Histogram(),
  /** Requests refused by load shedding. */
  shed: new Counter(seriesFor('priority', PRIORITIES)),
  passes: new Counter([NO_LABELS]),
  exports: new Counter(seriesFor('outcome', EXPORT_OUTCOMES)),
  suppressedLogLines: new Counter([NO_LABELS]),
})

export const counters: Readonly<ReturnType<typeof newCounters>> = newCounters()

/** Counts that the metrics service has not been sent yet. */
let unreported: Metrics = {}

export function getUnreportedCounts(): Metrics {
  return unreported
}

/** Returns the unreported counts, and starts again from zero. */
export function takeUnreportedCounts(): Metrics {
  const counts = unreported
  unreported = {}
  return counts
}

export function countRefusal(code: string, over: 'http' | 'socket'): void {
  counters.refusals.add(`code="${code}",over="${over}"`)
  addMetric(unreported, `refused ${code}`)
}

export function countCall(objectClass: string, outcome: ObjectCallOutcome): void {
  counters.calls.add(callLabels(objectClass, outcome))
  if (outcome !== 'succeeded' && outcome !== 'refused') {
    addMetric(unreported, `failedClass ${objectClass}`)
  }
}

const callLabels = (objectClass: string, outcome: ObjectCallOutcome) =>
  `class="${objectClass}",outcome="${outcome}"`

const breakers = new Map<string, BreakerTable>()

/** Gives a class of Durable Objects its circuit breakers, and makes it appear in the metrics. */
export function registerObjectClass(objectClass: string): BreakerTable {
  const table = breakers.get(objectClass) ?? new BreakerTable(Math.random)
  breakers.set(objectClass, table)

  for (const outcome of CALL_OUTCOMES) {
    counters.calls.add(callLabels(objectClass, outcome), 0)
  }

  return table
}

export function getBreakers(objectClass: string): BreakerTable {
  return breakers.get(objectClass) ?? registerObjectClass(objectClass)
}

export const objectClasses = () => [...breakers.keys()]

/** Forgets all requests and calls that have been counted so far. */
export function resetCounters(): void {
  Object.assign(counters, newCounters())
  unreported = {}

  const classes = objectClasses()
  breakers.clear()

  for (const objectClass of classes) {
    registerObjectClass(objectClass)
  }
}

/** Durable Objects count as slow when at least this share of recent calls was late. */
const SLOW_SHARE = 0.5

/** Returns true if Durable Objects have recently been slow to respond to most calls. */
export function areObjectsSlow(nowMs: number): boolean {
  let calls = 0
  let late = 0
  for (const table of breakers.values()) {
    const counts = table.counts(nowMs)
    calls += counts.calls
    late += counts.late
  }

  return calls >= CLASS_CALLS_MIN && late >= calls * SLOW_SHARE
}

interface Isolate {
  readonly name: string
  readonly startedAtMs: number
}

let thisIsolate: Isolate | undefined

/**
 * Names this isolate and records its start time, unless that has been done. It must be called in a
 * request, because a Worker has no clock or randomness during startup.
 */
export function ensureIsolateStarted(): Isolate {
  thisIsolate ??= { name: crypto.randomUUID().slice(0, 8), startedAtMs: Date.now() }
  return thisIsolate
}
