// Makes sure that many readers of a network's metrics cost no more than one.
//
// A response from the metrics service is shared by all requests of an isolate, including those that
// arrive while it loads. Through the Cache API it is also shared with the other isolates of a data
// centre. The Cache API has no effect on workers.dev, where each isolate makes its own call.

import {
  metricsService,
  type NetworkStatus,
} from '../../../protocol/features/monitoring/service.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { type Loaded, SharedLoads } from '../../core/shared-loads.ts'
import { reportPeriodMs } from './isolate-report.ts'

/**
 * How long a response is cached. This is longer than the 10 s after which an idle object
 * hibernates, so that readers do not keep the metrics service awake.
 */
export const CACHE_LIFETIME_MS = 15_000
/** A cached response lasts for at most 1/12 of the interval at which clients and rooms report. */
const LIFETIMES_PER_REPORT_PERIOD = 12
/** Maximum number of responses that an isolate caches. The oldest is evicted first. */
const RESPONSES_MAX = 64
/**
 * The Free plan allows a request 50 calls of the Cache API and `fetch()` together, and each load
 * makes up to two. After this many loads, a request therefore bypasses the Cache API. Only an event
 * stream lives long enough for that, and its later loads are still shared within the isolate.
 */
const CACHED_LOADS_MAX = 20

const responses = new SharedLoads<unknown>('the metrics service', RESPONSES_MAX)
const loadsByRequest = new WeakMap<EdgeContext, number>()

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

export function getNetworkStatus(c: EdgeContext, network: string): Promise<NetworkStatus> {
  return getCached(c, `status/${network}`, () => metricsService(c.env).status(network))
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
  const response = await responses.get(key, maxAgeMs, () =>
    loadThroughCache(c, key, maxAgeMs, load),
  )
  return response as T
}

/** Takes the response from the data centre's cache if it is recent, or loads and caches it. */
async function loadThroughCache(
  c: EdgeContext,
  key: string,
  maxAgeMs: number,
  load: () => Promise<unknown>,
): Promise<Loaded<unknown>> {
  const loads = countLoad(c)
  if (loads > CACHED_LOADS_MAX) {
    return { atMs: Date.now(), value: await load() }
  }

  const url = new URL(`/network/shared/${encodeURIComponent(key)}`, c.req.url)

  // These responses contain user ids, so they stay out of the default cache, from which the zone
  // also serves its visitors.
  const cache = await caches.open('waypost-network')

  // The cache is only an optimization, so a cache error is treated as a miss.
  const cached = await cache
    .match(url)
    .then((hit) => hit?.json() as Promise<Loaded<unknown>> | undefined)
    .catch(logCacheFailure('reading the cache'))
  if (cached !== undefined && isRecent(cached, maxAgeMs)) {
    return cached
  }

  const loaded = { atMs: Date.now(), value: await load() }
  const headers = { 'Cache-Control': `max-age=${Math.ceil(maxAgeMs / 1_000)}` }
  await cache
    .put(url, Response.json(loaded, { headers }))
    .catch(logCacheFailure('writing the cache'))

  return loaded
}

/** Returns how many loads this request has made, including this one. */
function countLoad(c: EdgeContext): number {
  const loads = (loadsByRequest.get(c) ?? 0) + 1
  loadsByRequest.set(c, loads)
  return loads
}

function isRecent({ atMs }: Loaded<unknown>, maxAgeMs: number): boolean {
  // The age is negative if the entry was written by a machine whose clock is ahead of ours.
  const ageMs = Date.now() - atMs
  return Math.abs(ageMs) < maxAgeMs
}

/** Logs a cache error, unless the edge has no cache at all, which is normal for a local edge. */
function logCacheFailure(what: string): (error: unknown) => undefined {
  const log = logFailure(what)

  return (error) => {
    const hasNoCache = String(error).includes('No Cache was configured')
    if (!hasNoCache) {
      log(error)
    }

    return undefined
  }
}
