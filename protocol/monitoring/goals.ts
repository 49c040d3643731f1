// Compares the metrics with their goals and alert thresholds, and gives advice. The dashboard and
// alerts show these texts. goal-checks.ts defines the goals.

import { type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { ALERT_EVENTS_MIN, CHECKS, type Finding } from './goal-checks.ts'
import { readMetric } from './metrics.ts'

export const GOAL_STATES = ['met', 'missed', 'unknown'] as const

export interface Goal {
  readonly name: string
  /** The target, as text for the operator. */
  readonly goal: string
  /** The measured value, as text. Empty if there were no samples. */
  readonly value: string
  readonly state: (typeof GOAL_STATES)[number]
  readonly advice: string
  /** True if the value has crossed its alert threshold and is based on enough samples. */
  readonly isAlarming: boolean
}

/** Compares the metrics with every goal. */
export function evaluateGoals(metrics: Metrics): Goal[] {
  return Object.entries(CHECKS).map(([name, check]) => {
    const finding = check.evaluate(metrics)

    return {
      name,
      goal: check.goal,
      value: finding?.value ?? '',
      state: goalState(finding),
      advice: check.advice,
      isAlarming: finding?.isAlarming ?? false,
    }
  })
}

/** A check has no finding if there were no samples. */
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
 * Returns the alerts to raise. Most goals are judged by `recent`, the total of the last few
 * minutes. Availability is judged over the last hour, and only if that hour had an outage.
 */
export function thresholdAlerts(recent: Metrics, lastHourByMinute: readonly Metrics[]) {
  const hadOutage = lastHourByMinute.some(isOutage)
  const alerts: { name: string; text: string }[] = []

  for (const [name, { goal, advice, evaluate }] of Object.entries(CHECKS)) {
    const isAvailability = name === 'availability'
    if (isAvailability && !hadOutage) {
      continue
    }

    const finding = evaluate(isAvailability ? sumMetrics(lastHourByMinute) : recent)
    if (finding?.isAlarming) {
      alerts.push({ name, text: `${finding.value}. The goal is ${goal}. ${advice}` })
    }
  }

  return alerts
}
