// Counts and times every request, traces a share of them, and logs those that fail. Each request
// has a *meter*, which collects its start time, its trace spans and any failed call to an object.

import type { Next } from 'hono'
import { routePath } from 'hono/route'
import type { EdgeContext, EdgeFeature } from '../feature.ts'
import { METHODS } from '../middleware/request-filter.ts'
import { isUpgrade, wasRefused } from '../refusal.ts'
import type { Settings } from '../settings/settings.ts'
import { registerObjectClass } from './breakers.ts'
import { counters } from './counters.ts'
import { log } from './log.ts'
import { createBindingMeter } from './metered-bindings.ts'
import { createMeter, type RequestMeter, type TraceSettings } from './request-meter.ts'
import { exportSpans } from './span-export.ts'

/** The route label for requests that match no route. */
const NO_ROUTE = 'none'
/** While the settings are invalid, nothing is traced. */
const NO_TRACES: TraceSettings = { TRACE_SAMPLE: 0, TRACE_COLLECTOR: '', TRACE_HEADERS: {} }

/** How a request ended. */
interface Outcome {
  readonly method: string
  readonly route: string
  readonly status: number
  readonly ms: number
  readonly endedAtMs: number
  /** True if the request failed through a fault of the edge. */
  readonly failed: boolean
}

/** The monitoring feature reads this after the response, to count the errors of each route. */
const failedRoutes = new WeakMap<Request, string>()

/**
 * Returns the method and pattern of the route if the request failed because of a fault in the edge.
 */
export const getFailedRoute = (request: Request) => failedRoutes.get(request)

/** The last matching path is the route's own, because the middleware is registered first. */
export function getRoutePattern(c: EdgeContext): string {
  return routePath(c, -1)
}

/**
 * Returns the middleware that measures each request. It replaces the bindings in `c.env`, so that
 * the request's calls to the features' objects are measured too.
 */
export function meterRequests(features: readonly EdgeFeature[]) {
  const classNameByBinding = Object.assign({}, ...features.map((feature) => feature.objects))
  const meterBindings = createBindingMeter(classNameByBinding)

  for (const objectClass of Object.values<string>(classNameByBinding)) {
    registerObjectClass(objectClass)
  }

  return async (c: EdgeContext, next: Next): Promise<void> => {
    // A request is measured even if the settings are invalid, and so missing from the context.
    const validSettings: Settings | undefined = c.get('settings')
    const settings = validSettings ?? NO_TRACES

    const meter = createMeter(c.req.raw, settings, Date.now())
    c.set('meter', meter)
    c.env = meterBindings(c.env, meter)

    // The runtime cancels a request when its client disconnects. `waitUntil` ensures that such a
    // request is still counted and releases its resources.
    const pattern = getRoutePattern(c)
    const done = next().then(() => recordResponse(c, pattern, meter, settings))
    c.executionCtx.waitUntil(done)
    await done
  }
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
  const failed = hasFailed(c, meter)
  const outcome: Outcome = { method, route, status, ms, endedAtMs, failed }

  countResponse(c, outcome)

  if (failed) {
    failedRoutes.set(c.req.raw, `${method} ${route}`)
  }

  if (failed || meter.trace !== undefined) {
    logResponse(c, meter, outcome)
    exportTrace(c, meter, outcome, settings)
  }
}

function countResponse(c: EdgeContext, { method, route, status, ms }: Outcome): void {
  counters.requests.add(`method="${method}",route="${route}",status="${status}"`)
  counters.requestDurations.observe(`route="${route}"`, ms)

  if (isUpgrade(c.req.raw) && status === 101) {
    const outcome = wasRefused(c.res) ? 'refused' : 'accepted'
    counters.socketUpgrades.add(`route="${route}",outcome="${outcome}"`)
  }
}

function logResponse(c: EdgeContext, meter: RequestMeter, outcome: Outcome): void {
  const { method, route, status, ms, endedAtMs, failed } = outcome
  const level = failed ? 'error' : 'info'
  const requestId = c.get('requestId') ?? ''
  const traceId = meter.trace?.traceId

  // The cause is a failed call to an object or a service, or else what the route's handler threw.
  const thrownByHandler = c.error && { activity: route, error: c.error }
  const failure = meter.failure ?? thrownByHandler

  log({ level, requestId, method, route, status, ms, traceId, failure }, endedAtMs)
}

function exportTrace(
  c: EdgeContext,
  meter: RequestMeter,
  { method, route, status, endedAtMs, failed }: Outcome,
  settings: TraceSettings,
): void {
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
 * neither does status 501, which only means that a feature is not configured.
 */
function hasFailed(c: EdgeContext, { failure, wasShed }: RequestMeter): boolean {
  const { status } = c.res
  if (wasShed || status === 501) {
    return false
  }

  // We refuse a WebSocket by accepting and then closing it, so its status is 101 either way. The
  // refusal is the edge's fault if a call to an object has failed.
  const isSocketFailure = failure !== undefined && wasRefused(c.res)
  return status >= 500 || isSocketFailure
}
