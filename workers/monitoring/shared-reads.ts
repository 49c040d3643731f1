// Decides who may read a network's metrics, and makes sure that many readers cost no more than one. An answer of the metrics service is
// shared by all requests of an isolate, including those that arrive while it loads. Through the Cache API it is also shared with the other
// isolates of a data centre. That cache does nothing on workers.dev, where each isolate asks for itself.

import { metricsService, type NetworkStatus } from '../../protocol/monitoring/service.ts'
import { isViewOpen, refuseUnlessAdmin } from '../core/admin-token.ts'
import type { EdgeContext } from '../core/feature.ts'
import { logFailure } from '../core/metrics/log.ts'
import { Unavailable } from '../core/refusal.ts'
import { sleep } from '../core/time-limit.ts'
import { reportPeriodMs } from './isolate-report.ts'

/** Longer than the 10 s after which an object hibernates, so that watchers do not keep the service awake. */
export const SHARED_FOR_MS = 15_000
/** Answers that an isolate keeps. Above this number, the oldest is dropped. */
const ANSWERS_MAX = 64
/** A request waits for an answer that another one loads for this long, and checks at this interval. */
const LOAD_MS_MAX = 10_000
const LOAD_CHECK_MS = 20

export const WHO_SEES = `Callers with the ADMIN_TOKEN see everything, and so does everybody if NETWORK_VIEW is \`open\`. Others see only totals,
and on a closed edge nothing. A wrong token is refused.`
export const ADMIN_ERRORS = { 401: ['admin-missing'], 403: ['admin-wrong'], 501: ['admin-off'] }

interface Answer {
  readonly atMs: number
  readonly value: unknown
}

interface Entry {
  atMs: number
  /** Undefined while the answer loads. */
  outcome?: { readonly value: unknown } | { readonly error: unknown }
}

const entries = new Map<string, Entry>()

/** Returns true if the caller may see single peers, false if it may see only totals, or a refusal. */
export async function maySeePeers(c: EdgeContext): Promise<boolean | Response> {
  if (isViewOpen(c)) return true
  if (c.req.header('Authorization') === undefined) return false
  return (await refuseUnlessAdmin(c)) ?? true
}

/** Returns how old a shared answer may be. A short reporting period, as in development, shortens that. */
export function sharedForMs(c: EdgeContext): number {
  return Math.min(SHARED_FOR_MS, Math.round(reportPeriodMs(c.env) / 12) || SHARED_FOR_MS)
}

export function statusOf(c: EdgeContext, network: string): Promise<NetworkStatus> {
  return shared(c, `status/${network}`, () => metricsService(c.env).status(network))
}

/** Returns a recent result of `load`, which must be JSON. A failure is shared too, so that a failing service is not asked more often. */
export async function shared<T>(c: EdgeContext, key: string, load: () => Promise<T>): Promise<T> {
  const maxAgeMs = sharedForMs(c)
  let entry = entries.get(key)
  if (entry === undefined || Math.abs(Date.now() - entry.atMs) >= maxAgeMs) {
    entry = { atMs: Date.now() }
    entries.delete(key)
    entries.set(key, entry)
    for (const oldest of entries.keys()) if (entries.size > ANSWERS_MAX) entries.delete(oldest)
    try {
      const { atMs, value } = await loadThroughCache(c, key, maxAgeMs, load)
      Object.assign(entry, { atMs, outcome: { value } })
    } catch (error) {
      entry.outcome = { error }
    }
  }
  // Requests share no promise, because the runtime ties a promise to the request that made it.
  for (let waitedMs = 0; entry.outcome === undefined; waitedMs += LOAD_CHECK_MS) {
    if (waitedMs >= LOAD_MS_MAX) throw new Unavailable('the metrics service did not answer in time', maxAgeMs)
    await sleep(LOAD_CHECK_MS)
  }
  if ('error' in entry.outcome) throw entry.outcome.error
  return entry.outcome.value as T
}

async function loadThroughCache(c: EdgeContext, key: string, maxAgeMs: number, load: () => Promise<unknown>) {
  const url = new URL(`/network/shared/${encodeURIComponent(key)}`, c.req.url)
  // The cache only saves requests, so its failures count as misses.
  const cached = await caches.default
    .match(url)
    .then((hit) => hit?.json() as Promise<Answer> | undefined)
    .catch(logFailure('reading the cache'))
  if (cached !== undefined && Math.abs(Date.now() - cached.atMs) < maxAgeMs) return cached
  const answer = { atMs: Date.now(), value: await load() }
  const headers = { 'Cache-Control': `max-age=${Math.ceil(maxAgeMs / 1_000)}` }
  await caches.default.put(url, Response.json(answer, { headers })).catch(logFailure('writing the cache'))
  return answer
}
