// Compares the metrics with their goals and alert thresholds, and gives advice. The dashboard, the
// doctor and alerts all show these texts. goal-checks.ts defines the goals.

import { type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { ALERT_EVENTS_MIN, CHECKS, type Finding } from './goal-checks.ts'
import { readMetric } from './metrics.ts'

export const GOAL_STATES = ['met', 'missed', 'unknown'] as const

export interface Goal {
  readonly name: string
  readonly goal: string
  /** The measured value, as text. Empty if there were no samples. */
  readonly value: string
  readonly state: (typeof GOAL_STATES)[number]
  readonly advice: string
  /** True if the value has crossed its alert threshold and is based on enough samples. */
  readonly isAlarming: boolean
  /** True if only Cloudflare can take the measurement, so a local edge never has samples. */
  readonly needsCloudflare: boolean
}

/** Compares the metrics with every goal. */
export function evaluateGoals(metrics: Metrics): Goal[] {
  return Object.entries(CHECKS).map(
    ([name, { goal, advice, needsCloudflare = false, evaluate }]) => {
      const finding = evaluate(metrics)
      const { value = '', isAlarming = false } = finding ?? {}
      return { name, goal, value, state: goalState(finding), advice, isAlarming, needsCloudflare }
    },
  )
}

function goalState(finding: Finding | undefined): Goal['state'] {
  if (finding === undefined) {
    return 'unknown'
  }

  return finding.isMet ? 'met' : 'missed'
}

/**
 * A minute counts as an outage only if many clients lost their connection during it, because
 * individual clients lose their network all the time.
 */
export const isOutage = (minute: Metrics) => readMetric(minute, 'interrupted') >= ALERT_EVENTS_MIN

/**
 * Returns the alerts to raise. Availability is evaluated over `minutes` (the last hour), and
 * everything else over `recent`.
 */
export function thresholdAlerts(recent: Metrics, minutes: readonly Metrics[]) {
  const wasOutage = minutes.some(isOutage)
  const alerts: { name: string; text: string }[] = []

  for (const [name, { goal, advice, evaluate }] of Object.entries(CHECKS)) {
    const isHourly = name === 'availability'
    if (isHourly && !wasOutage) {
      continue
    }

    const finding = evaluate(isHourly ? sumMetrics(minutes) : recent)
    if (finding?.isAlarming) {
      alerts.push({ name, text: `${finding.value}. The goal is ${goal}. ${advice}` })
    }
  }

  return alerts
}
