// Counts the requests of this isolate by region and cause, and reports them to the metrics service
// together with the outcomes of clients' attempts to connect directly to each other.
//
// An isolate may be evicted after any request. The first request that has something to report
// therefore stays alive for a while through `waitUntil`, and then sends (*flushes*) all that has
// been collected. No response waits for that.

import { sleep } from '../../protocol/core/base/promises.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { UNATTRIBUTED_PAYER } from '../../protocol/core/edge/budget/limits.ts'
import { addMetric } from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import type { RaisedAlert } from '../../protocol/monitoring/alerts.ts'
import { addRoundTrip } from '../../protocol/monitoring/metrics.ts'
import { metricsService } from '../../protocol/monitoring/service.ts'
import { getPayerWithoutReserve } from '../core/budget.ts'
import type { Env, Exchange } from '../core/feature.ts'
import { getUnreportedCounts, takeUnreportedCounts } from '../core/metrics/counters.ts'
import { logFailure } from '../core/metrics/log.ts'
import { getFailedRoute } from '../core/metrics/middleware.ts'
import { wasRefused } from '../core/refusal.ts'
import { getCfProperties, getRequestRegion } from '../core/region.ts'
import { attemptBuffer } from './attempt-buffer.ts'

/**
 * Maximum delay before a report is sent. Cloudflare ends `waitUntil` 30 s after the response, so
 * this delay leaves 10 s for the call to the metrics service. The delay is shorter if the reporting
 * period is short.
 */
export const FLUSH_AFTER_MS = 20_000
/**
 * Requests to these paths are counted, but do not trigger a report. If they did, merely monitoring
 * an idle edge would write rows.
 */
const MONITORING_URL = /^\w+:\/\/[^/]+\/(?:network\/|(?:health|metrics)(?:\?|$))/

/** When the next report is due. Undefined if there is nothing to report. */
let flushAtMs: number | undefined

/**
 * Raises an alert on behalf of another feature. The alert is lost if the metrics service does not
 * respond, so callers raise it again for as long as the cause persists.
 */
export function raiseAlert(
  { env, context }: Pick<Exchange, 'env' | 'context'>,
  alert: RaisedAlert,
): void {
  context.waitUntil(metricsService(env).raiseAlert(alert).catch(logFailure('raising an alert')))
}

/** Counts a response, and schedules a report unless one is pending. */
export function countExchange(exchange: Exchange): void {
  countResponse(exchange)
  scheduleFlush(exchange)
}

function countResponse({ request, response }: Exchange): void {
  const counts = getUnreportedCounts()
  const region = getRequestRegion(request) || 'unknown'
  const failedRoute = getFailedRoute(request)
  addMetric(counts, `requests ${region}`)

  if (failedRoute !== undefined || response.status === 503) {
    addMetric(counts, `errors ${region}`)
    addMetric(counts, `failedRoute ${failedRoute ?? 'load shedding'}`)
  }

  // Latency is sampled from accepted sockets only, so each user counts about once and a flood of
  // requests does not skew the result.
  if (response.status === 101 && !wasRefused(response)) {
    addMetric(counts, `joins ${region}`)
    const { clientTcpRtt, clientQuicRtt } = getCfProperties(request)
    const rttMs = clientTcpRtt || clientQuicRtt
    if (typeof rttMs === 'number') {
      addRoundTrip(counts, 'edgeRtt', region, rttMs)
    }
  }
}

function scheduleFlush({ request, env, context }: Exchange): void {
  // A report that is overdue will never be sent, because the platform has ended its request.
  const isFlushPending = flushAtMs !== undefined && Date.now() <= flushAtMs
  if (isFlushPending || MONITORING_URL.test(request.url)) {
    return
  }

  const waitMs = Math.min(FLUSH_AFTER_MS, reportPeriodMs(env) / 3)
  // A period of 0 disables reporting.
  if (waitMs === 0) {
    return
  }

  const atMs = Date.now() + waitMs
  flushAtMs = atMs

  const flush = async () => {
    // The report is charged to the storage budget of whoever made this request (its *payer*).
    // Looking that up fails only if the edge's settings are invalid.
    const payer = await getPayerWithoutReserve(request, env).catch(() => UNATTRIBUTED_PAYER)

    // Meanwhile, an operator's request may have called `flushMetrics` and sent the report early.
    const isStillScheduled = flushAtMs === atMs
    if (isStillScheduled) {
      await flushMetrics(env, payer)
    }
  }

  context.waitUntil(sleep(waitMs).then(flush))
}

/**
 * Sends the report immediately. A failed report is not retried, because the service may already
 * have stored its counts.
 */
export async function flushMetrics(env: Env, payer?: Payer): Promise<void> {
  if (flushAtMs === undefined) {
    return
  }

  flushAtMs = undefined
  const counts = takeUnreportedCounts()

  // The service answers with the pairs of providers and NAT types that rarely connect directly.
  const pairsToSkip = await metricsService(env)
    .reportIsolate(counts, attemptBuffer.take(), payer)
    .catch(logFailure('reporting metrics'))
  attemptBuffer.setPairsToSkip(pairsToSkip ?? [])
}

/** Returns the interval at which clients and rooms send reports, or 0 if reporting is disabled. */
export function reportPeriodMs(env: Env): number {
  // If the setting is invalid, every response already says so.
  return unlessThrown(() => reportEveryMs(env as ReportSettings)) ?? 0
}
