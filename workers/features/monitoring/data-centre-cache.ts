// Shares a result between the isolates of a data centre, through the Cache API. That has no effect
// on workers.dev, where each isolate loads its own.

import { logFailure } from '../../core/metrics/log.ts'
import type { Loaded } from '../../core/shared-loads.ts'

/** Takes the response from the data centre's cache if it is recent, or loads and caches it. */
export async function loadThroughCache(
  requestUrl: string,
  key: string,
  maxAgeMs: number,
  load: () => Promise<unknown>,
): Promise<Loaded<unknown>> {
  const url = new URL(`/network/shared/${encodeURIComponent(key)}`, requestUrl)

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
