// Turns raw counts into the rates and percentiles that operators see, in total and broken down by
// region and by cause.

import { type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { goalsOf } from './goals.ts'
import { RANGES, type RangeName, spanOfReportsMs } from './limits.ts'
import {
  countOf,
  countsOf,
  labelsOf,
  percentileOf,
  ratesOf,
  regionsOf,
  shareOf,
} from './metrics.ts'

export interface Alerting {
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
export type DeploymentView = ReturnType<typeof rangeView> & Alerting

/** Builds the view of one time range. `steps` maps the start time of each step to its counts. */
export function rangeView(
  steps: Map<number, Metrics>,
  range: RangeName,
  fromMs: number,
  everyMs: number,
  { nowMs, peers }: { readonly nowMs: number; readonly peers: number },
) {
  const { stepMs, points: length } = RANGES[range]

  // Clients report once per period, so the number of clients is averaged over at least one period.
  const averaged = Math.ceil(spanOfReportsMs(everyMs) / stepMs)
  const watched = Array.from({ length }, (_, step) =>
    countOf(steps.get(fromMs + step * stepMs) ?? {}, 'watchedMs'),
  )
  const points = watched.map((_, step) => {
    const atMs = fromMs + step * stepMs
    const spanMs = Math.min(averaged, step + 1) * stepMs
    const watchedMs = watched
      .slice(Math.max(0, step + 1 - averaged), step + 1)
      .reduce((sum, ms) => sum + ms)

    // Many reports of the current step are still to come, so it shows the peers that are in rooms
    // now, as the networks' health does.
    const clients = atMs + stepMs > nowMs ? peers : watchedMs / spanMs
    return { atMs, clients, ...pointOf(steps.get(atMs) ?? {}) }
  })

  const total = sumMetrics(steps.values())
  return { stepMs, points, goals: goalsOf(total), ...detailsOf(total) }
}

function pointOf(metrics: Metrics) {
  const count = (kind: string, label?: string) => countOf(metrics, kind, label)
  return {
    ...ratesOf(metrics),
    refused: count('refused'),
    joins: count('joins'),
    linkRttMs: percentileOf(metrics, 'linkRtt', 0.95).ms,
    direct: shareOf(count('links', 'direct'), count('links')),
  }
}

export function detailsOf(metrics: Metrics) {
  const causes = (kind: string) => countsOf(metrics, kind).map(([name, count]) => ({ name, count }))
  return {
    regions: regionsOf(metrics).map((region) => ({ region, ...ratesOf(metrics, region) })),
    pairs: labelsOf(metrics, 'linkRtt').map((pair) => {
      const { ms, samples } = percentileOf(metrics, 'linkRtt', 0.95, pair)
      return { regions: pair.split('/'), rttMs: ms, samples }
    }),
    paths: ['direct', 'relay'].map((path) => {
      const ended = countOf(metrics, 'ended', path)
      return {
        path,
        share: shareOf(countOf(metrics, 'links', path), countOf(metrics, 'links')),
        meanSeconds: ended === 0 ? null : countOf(metrics, 'lastedS', path) / ended,
      }
    }),
    failedRoutes: causes('failedRoute'),
    failedClasses: causes('failedClass'),
    refusals: causes('refused'),
    clientErrors: causes('clientError'),
  }
}
