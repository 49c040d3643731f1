// Counts and times every request, traces a share of them, and logs those that fail.

import type { Next } from 'hono'
import type { EdgeContext } from '../feature.ts'
import { METHODS } from '../middleware/request-filter.ts'
import { isUpgrade, wasRefused } from '../refusal.ts'
import type { Settings } from '../settings/settings.ts'
import { counters } from './counters.ts'
import { log } from './log.ts'
import { createMeter, type RequestMeter, type TraceSettings } from './request-meter.ts'
import { exportSpans } from './span-export.ts'

/** The route label for requests that match no route. */
const NO_ROUTE = 'none'
/** While the settings are invalid, nothing is traced. */
const NO_TRACES: TraceSettings = { TRACE_SAMPLE: 0, TRACE_COLLECTOR: '', TRACE_HEADERS: {} }

const failedRoutes = new WeakMap<Request, string>()

/**
 * Returns the method and pattern of the route if the request failed because of a fault in the edge.
 */
export const getFailedRoute = (request: Request) => failedRoutes.get(request)

/** Creates the request's meter. `settings` is undefined while they are invalid. */
export function startMeter(c: EdgeContext, settings: Settings | undefined): RequestMeter {
  return createMeter(c.req.raw, settings ?? NO_TRACES, Date.now())
}

/** Runs the rest of the request, and records its outcome. The context must have a `meter`. */
export async function measure(
  c: EdgeContext,
  pattern: string,
  next: Next,
  settings: Settings | undefined,
): Promise<void> {
  const meter = c.get('meter')

  // The runtime cancels a request when its client disconnects. `waitUntil` ensures that such a
  // request is still counted and releases its resources.
  const done = next().then(() => recordResponse(c, pattern, meter, settings ?? NO_TRACES))
  c.executionCtx.waitUntil(done)
  await done
}

/** Counts every response. A failed or traced one is also logged, and its spans are exported. */
function recordResponse(
  c: EdgeContext,
  pattern: string,
  meter: RequestMeter,
  settings: TraceSettings,
): void {
  const endedAtMs = Date.now()
  const { status } = c.res
  const route = pattern === '/*' ? NO_ROUTE : pattern
  const method = METHODS.includes(c.req.method) ? c.req.method : 'other'
  const ms = endedAtMs - meter.beganAtMs

  counters.requests.add(`method="${method}",route="${route}",status="${status}"`)
  counters.requestDurations.observe(`route="${route}"`, ms)

  if (isUpgrade(c.req.raw) && status === 101) {
    const outcome = wasRefused(c.res) ? 'refused' : 'accepted'
    counters.socketUpgrades.add(`route="${route}",outcome="${outcome}"`)
  }

  const failed = hasFailed(c, meter)
  if (failed) {
    failedRoutes.set(c.req.raw, `${method} ${route}`)
  }

  const { trace } = meter
  if (!failed && trace === undefined) {
    return
  }

  const handlerFailure = c.error && { activity: route, error: c.error }
  const failure = meter.failure ?? handlerFailure
  const requestId = c.get('requestId') ?? ''
  const level = failed ? 'error' : 'info'
  log({ level, requestId, method, route, status, ms, traceId: trace?.traceId, failure }, endedAtMs)

  const attributes = {
    'http.request.method': method,
    'http.route': route,
    'http.response.status_code': status,
  }

  const spans = meter.spans({ name: `${method} ${route}`, endedAtMs, failed, attributes })
  const exported = exportSpans(settings, spans)
  if (exported !== undefined) {
    c.executionCtx.waitUntil(exported)
  }
}

/**
 * Returns true if the request failed through a fault of the edge. Load shedding does not count, and
 * neither does status 501, which only means that a feature is not configured. A refused socket has
 * status 101 just like an accepted one, so it counts if a call to an object has failed.
 */
function hasFailed(c: EdgeContext, { failure, wasShed }: RequestMeter): boolean {
  const { status } = c.res
  if (wasShed || status === 501) {
    return false
  }

  const isSocketFailure = failure !== undefined && wasRefused(c.res)
  return status >= 500 || isSocketFailure
}
