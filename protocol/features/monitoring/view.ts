// Turns raw counts into the rates and percentiles that operators see, in total and broken down by
// region and by cause.

import { type Metrics, sumMetrics } from '../../core/edge/metrics.ts'
import { evaluateGoals } from './goals.ts'
import { RANGES, type RangeName } from './limits.ts'
import {
  computeRates,
  fractionOrNull,
  listLabels,
  listLargestFirst,
  listRegions,
  readMetric,
  readPercentile,
} from './metrics.ts'

export interface AlertsView {
  readonly hasWebhook: boolean
  readonly alerts: {
    name: string
    text: string
    sinceMs: number
    endedAtMs: number | null
    isSent: boolean
  }[]
}

/** The response of GET /network/metrics. */
export type DeploymentView = ReturnType<typeof rangeView> & AlertsView

/** The data of one time range, which is divided into equal steps, such as minutes. */
export interface RangeData {
  readonly range: RangeName
  readonly fromMs: number
  /** The counts of each step that has any, keyed by its start time. */
  readonly steps: ReadonlyMap<number, Metrics>
  /** How many peers are in rooms now. */
  readonly peers: number
  /** For a range of minutes, the peers that were in rooms at the end of each. */
  readonly peersByStep: readonly number[] | undefined
}

/** Sparse requests and joins are sampled, and quiet clients report late. */
const ESTIMATED_FIELDS = [
  'requests',
  'joins',
  'errors',
  'clients',
  'availability',
  'loss',
  'linkRttMs',
  'direct',
]

export function rangeView({ range, fromMs, steps, peers, peersByStep }: RangeData, nowMs: number) {
  const { stepMs, points: stepCount } = RANGES[range]
  const stepCounts = Array.from({ length: stepCount }, (_, step) => {
    return steps.get(fromMs + step * stepMs) ?? {}
  })

  const points = stepCounts.map((counts, step) => {
    const atMs = fromMs + step * stepMs

    // Clients report how long they have been running, but too rarely for steps of a minute.
    const averageClients = peersByStep?.[step] ?? readMetric(counts, 'watchedMs') / stepMs

    // Many reports for the current step have yet to arrive, so its average would be too low. We
    // show the number of peers that are in rooms now instead.
    const isCurrentStep = atMs + stepMs > nowMs
    const clients = isCurrentStep ? peers : averageClients
    return { atMs, clients, ...summarizeStep(counts) }
  })

  const total = sumMetrics(steps.values())
  return {
    stepMs,
    estimated: ESTIMATED_FIELDS,
    points,
    goals: evaluateGoals(total),
    ...summarizeDetails(total),
  }
}

function summarizeStep(metrics: Metrics) {
  const count = (kind: string, label?: string) => readMetric(metrics, kind, label)
  return {
    ...computeRates(metrics),
    refused: count('refused'),
    joins: count('joins'),
    linkRttMs: readPercentile(metrics, 'linkRtt', 0.95).ms,
    direct: fractionOrNull(count('links', 'direct'), count('links')),
  }
}

export function summarizeDetails(metrics: Metrics) {
  const listCauses = (kind: string) =>
    listLargestFirst(metrics, kind).map(([name, count]) => ({ name, count }))
  return {
    regions: listRegions(metrics).map((region) => ({ region, ...computeRates(metrics, region) })),
    pairs: listLabels(metrics, 'linkRtt').map((pair) => {
      const { ms, samples } = readPercentile(metrics, 'linkRtt', 0.95, pair)
      return { regions: pair.split('/'), rttMs: ms, samples }
    }),
    paths: ['direct', 'relay'].map((path) => {
      // `ended` counts the links that have closed, and `lastedS` adds up their lifetimes.
      const ended = readMetric(metrics, 'ended', path)
      return {
        path,
        share: fractionOrNull(readMetric(metrics, 'links', path), readMetric(metrics, 'links')),
        meanSeconds: ended === 0 ? null : readMetric(metrics, 'lastedS', path) / ended,
      }
    }),
    failedRoutes: listCauses('failedRoute'),
    failedClasses: listCauses('failedClass'),
    refusals: listCauses('refused'),
    clientErrors: listCauses('clientError'),
  }
}
