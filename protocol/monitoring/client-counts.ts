// Adds a client's periodic report to the counts that its room sends to the metrics service. Clients
// can lie, so every value is capped, and no single report can move the totals far.

import { addMetric, type Metrics } from '../core/edge/metrics.ts'
import {
  type ClientCountName,
  type ClientCounts,
  type ClientReport,
  COUNTED_ERRORS,
} from './client-report.ts'

/**
 * A report contributes at most this many messages to the totals, so that one dishonest client among
 * a hundred busy ones shifts the success rate by at most 1%.
 */
export const REPORT_MESSAGES_MAX = 1_000
/** A report contributes at most this many decisions, and each of them this much time. */
const REPORT_DECISIONS_MAX = 200
const DECISION_MS_MAX = 60_000
/** The time that a link spent on one path is capped at a day. */
const PATH_SECONDS_MAX = 86_400
/** A report contributes at most this much online or offline time, and events of each kind. */
const REPORT_TIME_MAX_MS = 900_000
const REPORT_EVENTS_MAX = 20

export function addClientCounts(sum: Metrics, report: ClientReport, region: string): void {
  const { delivered, failed, counts = {} } = report
  // Both counts are scaled down together, which keeps the success rate.
  const scale = Math.min(1, REPORT_MESSAGES_MAX / Math.max(1, delivered + failed))
  addMetric(sum, `delivered ${region}`, Math.round(delivered * scale))
  addMetric(sum, `undelivered ${region}`, Math.round(failed * scale))

  // `lossy`, like `interrupted` below, adds 1 for each affected report, so that an alert can
  // require several affected clients.
  addMetric(sum, `lossy ${region}`, failed > 0 ? 1 : 0)

  // `watchedMs` is the time that the report covers.
  const watchedMs = cappedCount(counts, 'watchedMs', REPORT_TIME_MAX_MS)
  const offlineMs = Math.min(watchedMs, counts.offlineMs ?? 0)
  addMetric(sum, `watchedMs ${region}`, watchedMs)
  addMetric(sum, `offlineMs ${region}`, offlineMs)
  addMetric(sum, `interrupted ${region}`, offlineMs > 0 ? 1 : 0)

  // How often a link left each path, and how long those links had been on it.
  for (const path of ['direct', 'relay'] as const) {
    const ended = cappedCount(counts, `${path}Ended`, REPORT_EVENTS_MAX)
    const seconds = Math.min(ended * PATH_SECONDS_MAX, counts[`${path}Seconds`] ?? 0)
    addMetric(sum, `ended ${path}`, ended)
    addMetric(sum, `lastedS ${path}`, seconds)
  }

  for (const code of COUNTED_ERRORS) {
    addMetric(sum, `clientError ${code}`, cappedCount(counts, code, REPORT_EVENTS_MAX))
  }

  addConsensusCounts(sum, counts)
}

function cappedCount(counts: ClientCounts, name: ClientCountName, max: number): number {
  return Math.min(counts[name] ?? 0, max)
}

/**
 * Adds the counts of the client's votes and decisions in agreements. Each pair of counts is scaled
 * down together when it is capped, which keeps the participation rate and the mean decision time.
 */
function addConsensusCounts(sum: Metrics, counts: ClientCounts): void {
  const { ballots = 0, votes = 0, decisions = 0, decisionMs = 0 } = counts

  // The client could have voted on `ballots` decisions, and did vote on `votes` of them.
  if (ballots > 0) {
    const counted = Math.min(ballots, REPORT_DECISIONS_MAX)
    addMetric(sum, 'ballots', counted)
    addMetric(sum, 'votes', Math.round(counted * Math.min(1, votes / ballots)))
  }

  if (decisions > 0) {
    const counted = Math.min(decisions, REPORT_DECISIONS_MAX)
    const meanMs = Math.min(decisionMs / decisions, DECISION_MS_MAX)
    addMetric(sum, 'decisions', counted)
    addMetric(sum, 'decisionMs', Math.round(counted * meanMs))
  }
}
