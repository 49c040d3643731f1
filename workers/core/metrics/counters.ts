// This isolate's counters. An edge runs in many isolates, and each counts only the requests that it
// handles. GET /metrics serves the counters.
//
// Refusals and failed calls are also counted as unreported, until the monitoring feature takes them
// for its next report.

import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { addMetric, type Metrics } from '../../../protocol/core/edge/metrics.ts'
import { CallLog } from '../../../protocol/core/edge/verdict.ts'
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
 * How a call to a Durable Object ended. `refused` means that a healthy object turned it down, for
 * example for its arguments. `open-…` means that an open circuit breaker prevented the call.
 */
export type ObjectCallOutcome = (typeof CALL_OUTCOMES)[number]

export const EXPORT_OUTCOMES = ['exported', 'failed', 'dropped'] as const

/** Returns the labels of one series for each value of a label. */
function seriesFor(name: string, values: readonly string[]) {
  return values.map((value) => labels({ [name]: value }))
}

/** A counter's argument lists the series that start at zero. Others appear when first counted. */
const newCounters = () => ({
  requests: new Counter(),
  requestDurations: new Histogram(),
  refusals: new Counter(),
  socketUpgrades: new Counter(),
  objectCalls: new Counter(),
  objectCallDurations: new Histogram(),
  /** The evidence for the verdict on the edge. */
  callLog: new CallLog(),
  /** Requests refused by load shedding. */
  shed: new Counter(seriesFor('priority', PRIORITIES)),
  passesIssued: new Counter([NO_LABELS]),
  traceExports: new Counter(seriesFor('outcome', EXPORT_OUTCOMES)),
  suppressedLogLines: new Counter([NO_LABELS]),
})

export const counters = newCounters()

/** Counts that the metrics service has not been sent yet. */
let unreported: Metrics = {}

// The names under which the metrics service stores those counts.
const refusalMetric = (code: string) => `refused ${code}`
const failedCallMetric = (objectClass: string) => `failedClass ${objectClass}`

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
  addMetric(unreported, refusalMetric(code))
}

export function countCall(objectClass: string, outcome: ObjectCallOutcome): void {
  counters.objectCalls.add(callLabels(objectClass, outcome))
  if (outcome !== 'succeeded' && outcome !== 'refused') {
    addMetric(unreported, failedCallMetric(objectClass))
  }
}

const callLabels = (objectClass: string, outcome: ObjectCallOutcome) =>
  `class="${objectClass}",outcome="${outcome}"`

/** Makes a class of Durable Objects appear in the metrics before its first call. */
export function startCallSeries(objectClass: string): void {
  for (const outcome of CALL_OUTCOMES) {
    counters.objectCalls.add(callLabels(objectClass, outcome), 0)
  }
}

/** Forgets everything that has been counted, including the series of `startCallSeries`. */
export function resetCounters(): void {
  Object.assign(counters, newCounters())
  unreported = {}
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
