// Makes sure that many readers of a network's metrics cost no more than one.
//
// A response from the metrics service is shared by all requests of an isolate, including those that
// arrive while it loads. It is also shared with the other isolates of a data centre.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { findDiskRefusal } from '../../../protocol/core/edge/allowance/full-disk.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/allowance/quota.ts'
import { judgeWithoutService, type Verdict } from '../../../protocol/core/edge/verdict.ts'
import { applyVerdict } from '../../../protocol/features/monitoring/health.ts'
import {
  metricsService,
  type NetworkStatus,
} from '../../../protocol/features/monitoring/service.ts'
import { isDiskNearlyFull } from '../../core/disk-state.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { counters } from '../../core/metrics/counters.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { SharedLoads } from '../../core/shared-loads.ts'
import { loadThroughCache } from './data-centre-cache.ts'
import { reportPeriodMs } from './isolate-report.ts'
import { alertIfAtLimit } from './limit-alert.ts'

/**
 * How long a response is cached. This is longer than the 10 s after which an idle object
 * hibernates, so that readers do not keep the metrics service awake.
 */
export const CACHE_LIFETIME_MS = 15_000
/** A cached response lasts for at most 1/12 of the interval at which clients and rooms report. */
const LIFETIMES_PER_REPORT_PERIOD = 12
/** Maximum number of responses that an isolate caches. The oldest is evicted first. */
const RESPONSES_MAX = 64

/** An uptime monitor gives up after several seconds, and should get an answer before that. */
const VERDICT_TIMEOUT_MS = 5_000
/** The verdict is cached for longer, so that polling it takes at most 3% of the Free plan. */
const LIFETIMES_PER_VERDICT = 2

/** This has a cache of its own, so that requests for many networks cannot evict it. */
const verdicts = new SharedLoads<Verdict>('the metrics service', 1)
const responses = new SharedLoads<unknown>('the metrics service', RESPONSES_MAX)

/**
 * Returns the maximum age of a cached response. The maximum is lower if the reporting period is
 * short, as in development.
 */
export function cacheLifetimeMs(c: EdgeContext): number {
  const lifetimeMs = Math.round(reportPeriodMs(c.env) / LIFETIMES_PER_REPORT_PERIOD)

  // The period is 0 if reporting is turned off.
  if (lifetimeMs === 0) {
    return CACHE_LIFETIME_MS
  }

  return Math.min(CACHE_LIFETIME_MS, lifetimeMs)
}

/** Returns the verdict on the edge, which every route shows. Never rejects. */
export function getVerdict(c: EdgeContext, { mayBeCached = true } = {}): Promise<Verdict> {
  const maxAgeMs = mayBeCached ? LIFETIMES_PER_VERDICT * cacheLifetimeMs(c) : 0
  const load = async () => ({ atMs: Date.now(), value: await requestVerdict(c) })
  return verdicts.get('verdict', maxAgeMs, load).catch(judgeWithoutService)
}

async function requestVerdict(c: EdgeContext): Promise<Verdict> {
  // The operator should hear of a nearly full disk before a user is refused.
  const problem = findQuotaProblem(findDiskRefusal({ isDiskNearlyFull }, 'edge', { bytes: 1 }))
  if (problem !== undefined) {
    counters.callLog.recordRefusal({ problem, atMs: Date.now() })
  }

  try {
    const evidence = counters.callLog.evidence(Date.now())
    return await withDeadline(metricsService(c.env).judge(evidence), VERDICT_TIMEOUT_MS)
  } catch (error) {
    logFailure('asking for the verdict')(error)
    c.executionCtx.waitUntil(alertIfAtLimit(error, c.env, c.req.url))
    return judgeWithoutService(error)
  }
}

/** Returns what a network's objects have reported, without the verdict on the edge. */
export function getReportedStatus(c: EdgeContext, network: string): Promise<NetworkStatus> {
  return getCached(c, `status/${network}`, () => metricsService(c.env).status(network))
}

export async function getNetworkStatus(c: EdgeContext, network: string) {
  const [{ health, queues }, verdict] = await Promise.all([
    getReportedStatus(c, network),
    getVerdict(c),
  ])
  return { health: applyVerdict(health, verdict), queues }
}

/**
 * Returns a recent result of `load`, which must be JSON. Failures are cached too, so that a failing
 * service is not called more often than a healthy one.
 */
export async function getCached<T>(
  c: EdgeContext,
  key: string,
  load: () => Promise<T>,
): Promise<T> {
  const maxAgeMs = cacheLifetimeMs(c)
  const loadShared = () => loadThroughCache(c.req.url, key, maxAgeMs, load)
  return (await responses.get(key, maxAgeMs, loadShared)) as T
}
