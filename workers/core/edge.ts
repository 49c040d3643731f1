// Builds the Worker from a list of features.
//
// A request passes through early load shedding, the middleware that sets up its context and
// metrics, `REQUEST_CHECKS`, the in-flight limit, and the checks that its route declares. Only then
// does the handler run. workers/README.md lists the errors of each stage.

import { waitUntil } from 'cloudflare:workers'
import { Hono, type MiddlewareHandler, type Next } from 'hono'
import { requestId } from 'hono/request-id'
import { routePath } from 'hono/route'
import { TrieRouter } from 'hono/router/trie-router'
import { LOCAL_EDGE, type LocalEdge } from '../../protocol/core/access/server.ts'
import { noteAuthorizeHook } from '../../protocol/core/admission/fingerprint.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { untilTomorrowMs } from '../../protocol/core/edge/budget/machine.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import { memoized, problemsIn } from '../../protocol/core/edge/settings/setting-types.ts'
import { markLocal } from './access/local-requests.ts'
import { checkAccess } from './access/route-access.ts'
import { completeAudit } from './audit.ts'
import type { Authorize, Edge, EdgeContext, EdgeFeature, Env, Exchange, Route } from './feature.ts'
import { firstRefusal } from './feature.ts'
import { breakersOf, isolate } from './metrics/counters.ts'
import { measure } from './metrics/middleware.ts'
import { meterObjects } from './metrics/object-calls.ts'
import { missingBinding, refuseDisabled, refuseUnlistedNetwork } from './middleware/enabled.ts'
import { shedEarly, shedLoad } from './middleware/load-shedding.ts'
import { checkRates } from './middleware/rate-limit.ts'
import { checkRequest, METHODS } from './middleware/request-filter.ts'
import { responseHeaders } from './middleware/response-headers.ts'
import { isUpgrade, Misconfigured, refuse, setSocketRefusal, Unavailable } from './refusal.ts'
import { networkName } from './schema.ts'
import { settings, turnProblem } from './settings/settings.ts'
import { checkBody, checkParameters } from './validation.ts'
import { isRehearsal, warmUp } from './warm-up.ts'

/**
 * The checks that every request must pass, cheapest first. The first refusal ends the request. Load
 * shedding runs before and after this list (`shedEarly` and `shedLoad`), and the route's own checks
 * come last (`checkRoute`).
 */
const REQUEST_CHECKS = [
  checkRequest,
  applyFeatureFilters,
  checkRates,
  refuseDisabled,
  refuseUnlistedNetwork,
]

const nameHttpRequest = requestId({ headerName: 'X-Request-Id' })
const PRIORITIES: Readonly<Record<string, Priority>> = {
  PUT: 'normal',
  POST: 'normal',
  DELETE: 'normal',
}

export function createEdge(features: readonly EdgeFeature[], authorize?: Authorize) {
  if (authorize !== undefined) {
    noteAuthorizeHook()
  }

  // By default hono first builds a RegExpRouter, and then discards it for this one because it
  // cannot express our routes.
  const app = new Hono<Edge>({ router: new TrieRouter() })
  const routes = Object.fromEntries(
    features.flatMap((feature) => Object.entries(feature.routes ?? {})),
  )
  const objects = Object.assign({}, ...features.map((feature) => feature.objects))
  for (const objectClass of Object.values<string>(objects)) {
    breakersOf(objectClass)
  }

  const environmentOf = meterObjects(objects)
  const problemOf = settingsChecker(features)

  const notifyFeatures = (exchange: Exchange) => {
    for (const feature of features) {
      feature.onResponse?.(exchange)
    }

    return exchange.response
  }

  /** Fills in the request's context and starts measuring it. */
  const enter = (c: EdgeContext, next: Next) => {
    const problem = problemOf(c.env)
    const current = problem === undefined ? settings(c.env) : undefined
    const method = c.req.method === 'HEAD' ? 'GET' : c.req.method
    const pattern = routePath(c, -1)
    const route = routes[`${method} ${pattern}`]
    const { env } = c

    if (route?.socketRefusal !== undefined) {
      setSocketRefusal(c.req.raw, route.socketRefusal)
    }

    if (!isRehearsal(c)) {
      isolate() // The first request sets the isolate's start time.
      if (authorize !== undefined) {
        c.set('authorize', (request) => authorize(request, env))
      }
    }

    c.set('features', features)
    c.set('bareEnv', env)
    c.set('route', route)
    c.set('fetchSelf', async (request) => {
      const context = c.executionCtx
      return notifyFeatures({
        request,
        response: await app.fetch(request, env, context),
        env,
        context,
      })
    })

    c.set('priority', route?.priority ?? PRIORITIES[method] ?? 'low')

    if (current !== undefined) {
      c.set('settings', current)
    }

    return measure(c, pattern, next, current, (meter) => {
      c.set('meter', meter)
      c.env = environmentOf(c.env, meter)
    })
  }

  const check = async (c: EdgeContext, next: Next) => {
    const problem = problemOf(c.env)

    // Clients show the text after the semicolon as the error's hint, in place of their advice to
    // check the network.
    if (problem !== undefined) {
      return refuse(c, 500, 'misconfigured', `${problem}; the edge's operator must fix this`)
    }

    return (await firstRefusal(REQUEST_CHECKS, (each) => each(c))) ?? shedLoad(c, next)
  }

  app.use(nameRequest, enter, responseHeaders, check, completeAudit)

  for (const feature of features) {
    for (const [at, route] of Object.entries<Route>(feature.routes ?? {})) {
      const [method = '', path = ''] = at.split(' ')
      app.on(method, path, async (c) => (await checkRoute(c, route)) ?? route.handler(c))
    }
  }

  refuseUnrouted(app, routes)
  app.onError(errorResponse)

  const worker = {
    async fetch(request: Request, env: Env, context: ExecutionContext): Promise<Response> {
      const response = (await shedEarly(request, env)) ?? (await app.fetch(request, env, context))
      return notifyFeatures({ request, response, env, context })
    },
  }

  serveLocally(worker)
  warmUp(worker, features)
  return worker
}

/** Lets `waypost/server` and the backend's Durable Object call this edge without a network. */
function serveLocally(worker: ReturnType<typeof createEdge>): void {
  const context = { waitUntil } as ExecutionContext
  const localEdge: LocalEdge<Request, Response> = (request, env, access) => {
    markLocal(request, access)
    return worker.fetch(request, env as Env, context)
  }
  Reflect.set(globalThis, LOCAL_EDGE, localEdge)
}

/** Answers the requests that no route has handled. */
function refuseUnrouted(app: Hono<Edge>, routes: object): void {
  for (const [path, methods] of methodsByPath(routes)) {
    app.all(path, (c) =>
      refuse(c, 405, 'method-not-allowed', `${c.req.method} is not served here; use ${methods}`, {
        headers: { Allow: methods },
      }),
    )
  }

  app.notFound((c) => refuse(c, 404, 'not-found', `nothing is served at ${c.req.path}`))
}

function applyFeatureFilters(c: EdgeContext): Promise<Response | undefined> {
  return firstRefusal(c.get('features'), (feature) => feature.filter?.(c))
}

function errorResponse(error: Error, c: EdgeContext): Response {
  const quota = quotaProblemOf(error)
  if (quota !== undefined) {
    return refuse(c, 429, 'quota', quota, {
      retryAfterMs: untilTomorrowMs(Date.now()),
      detail: quota,
    })
  }

  if (error instanceof Unavailable) {
    return refuse(c, 503, 'unavailable', error.message, { retryAfterMs: error.retryAfterMs })
  }

  if (error instanceof Misconfigured) {
    return refuse(c, 500, 'misconfigured', error.message)
  }

  return refuse(
    c,
    500,
    'internal',
    `the edge failed to handle the request; look in its log for request ${c.get('requestId')}`,
  )
}

/**
 * Assigns an id to each request. We cannot add headers to a WebSocket upgrade response, so the id
 * of an upgrade request appears only in the log.
 */
function nameRequest(c: EdgeContext, next: Next): ReturnType<MiddlewareHandler> {
  if (!isUpgrade(c.req.raw)) {
    return nameHttpRequest(c, next)
  }

  if (!isRehearsal(c)) {
    c.set('requestId', crypto.randomUUID())
  }

  return next()
}

/**
 * Returns a function that validates all settings and describes the first problem, if there is one.
 */
function settingsChecker(features: readonly EdgeFeature[]): (env: Env) => string | undefined {
  const table = Object.assign({}, ...features.map((feature) => feature.settings))
  return memoized(
    Object.keys(table) as (keyof Env)[],
    (env: Env) =>
      problemsIn(table, env as unknown as Record<string, unknown>)[0] ??
      turnProblem(settings(env)) ??
      missingBinding(env),
  )
}

function methodsByPath(routes: object): Iterable<[path: string, methods: string]> {
  const paths = Map.groupBy(Object.keys(routes), (at) => at.split(' ')[1] ?? '')
  return [...paths].map(([path, all]) => {
    const has = (method: string) => all.includes(`${method === 'HEAD' ? 'GET' : method} ${path}`)
    return [path, [...METHODS.filter(has), 'OPTIONS'].join(', ')]
  })
}

/** Checks a request against the declaration of its route. */
export async function checkRoute(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const invalid = checkParameters(c, route)
  if (invalid !== undefined) {
    return invalid
  }

  if (101 in route.responses && !(200 in route.responses) && !isUpgrade(c.req.raw)) {
    return refuse(c, 426, 'upgrade-required', 'this route is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  }

  const network =
    route.query?.network === networkName
      ? (c.req.query('network') ?? DEFAULT_NETWORK)
      : route.network?.(c)
  if (network !== undefined) {
    c.set('network', network)
  }

  return (await checkAccess(c, route)) ?? (await route.authenticate?.(c)) ?? checkBody(c, route)
}
