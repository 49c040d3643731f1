// Rates a network as healthy, degraded or unhealthy, from its delivery rate and its latency.

import { DEGRADED, HEALTHY, SUCCESS_MESSAGES_MIN } from './condition.ts'

export const HEALTH_STATUSES = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type HealthStatus = (typeof HEALTH_STATUSES)[number]

/** Maximum median and p95 round-trip times of a healthy network. */
const RTT_MEDIAN_HEALTHY_MS = HEALTHY.roundTripMs
const RTT_P95_HEALTHY_MS = 1_500

interface Deliveries {
  readonly delivered: number
  readonly failed: number
}

/** The measurements from which a network's status is derived. */
export interface Evidence extends Deliveries {
  /** False if the operator has turned off the reports of rooms. */
  readonly expectsReports: boolean
  readonly hasReports: boolean
  readonly medianRttMs: number | null
  readonly p95RttMs: number | null
}

export interface Verdict {
  readonly status: HealthStatus
  /** The reasons for the status, as sentences. */
  readonly reasons: string[]
}

export function evaluateHealth(evidence: Evidence): Verdict {
  const { expectsReports, hasReports, medianRttMs, p95RttMs } = evidence
  if (!expectsReports) {
    return { status: 'unknown', reasons: ['Rooms do not report, because REPORT_EVERY_MS is 0.'] }
  }

  // This runs in a Durable Object that has just read its storage, so the edge itself works.
  if (!hasReports) {
    return { status: 'healthy', reasons: ['The edge is up, and no room has reported recently.'] }
  }

  const success = successRate(evidence) ?? 1
  const isMedianSlow = (medianRttMs ?? 0) > RTT_MEDIAN_HEALTHY_MS
  const isTailSlow = (p95RttMs ?? 0) > RTT_P95_HEALTHY_MS
  const isSlow = isMedianSlow || isTailSlow
  const reasons = [describeDelivery(evidence), describeLatency(evidence, isSlow)]

  if (success < DEGRADED.success) {
    return { status: 'unhealthy', reasons }
  }

  const isDegraded = isSlow || success < HEALTHY.success
  return { status: isDegraded ? 'degraded' : 'healthy', reasons }
}

function describeDelivery(evidence: Evidence): string {
  const messages = evidence.delivered + evidence.failed
  const success = successRate(evidence)
  if (success === null) {
    return `Peers reported ${messages} messages, too few to evaluate the delivery rate.`
  }

  // Rounded down, so that only complete success reads 100 %.
  const percent = Math.floor(success * 1_000) / 10
  return `${percent} % of the ${messages} messages that peers reported were delivered.`
}

function describeLatency({ medianRttMs, p95RttMs }: Evidence, isSlow: boolean): string {
  if (medianRttMs === null) {
    return 'No link has reported its round-trip time.'
  }

  const measured = `median ${medianRttMs} ms, p95 ${p95RttMs} ms`
  const targets = `targets: ${RTT_MEDIAN_HEALTHY_MS} and ${RTT_P95_HEALTHY_MS} ms`
  return isSlow ? `Links are slow: ${measured} (${targets}).` : `Links are fast: ${measured}.`
}

/** Returns null if there are too few messages to tell. */
export function successRate({ delivered, failed }: Deliveries): number | null {
  return delivered + failed < SUCCESS_MESSAGES_MIN ? null : delivered / (delivered + failed)
}
