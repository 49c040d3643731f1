// Completes the responses of the edge: the headers that all of them have, and the refusals of
// requests whose handler has thrown or that have no handler at all.

import type { Hono, MiddlewareHandler, Next } from 'hono'
import { QUOTA_RETRY_MS } from '../../protocol/core/base/backoff.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import { isNewerDataError, NEWER_DATA_PROBLEM } from '../../protocol/core/edge/newer-data.ts'
import type { EdgeContext, EdgeHonoEnv, Env } from '../core/feature.ts'
import { isUpgrade, Misconfigured, refuse, Unavailable } from '../core/refusal.ts'
import { settingsIfValid } from '../core/settings.ts'
import { METHODS } from './request-filter.ts'

// ---- headers ------------------------------------------------------------------------------------

// Responses cannot be framed, sniffed or executed, and are not cached unless the route sets its own
// Cache-Control. Any page may read the responses unless ORIGINS restricts the origins. This default
// is safe because the edge uses no cookies. The dashboard's files have their own headers.
//
// We do not use hono's CORS middleware, because it modifies the finished response, and doing so
// costs 0.1 ms per request.

/**
 * Strict-Transport-Security is left to the owner of the domain: it applies to the whole host, and
 * our header would override the site's.
 */
const COMMON_HEADERS = {
  'Access-Control-Expose-Headers':
    'X-Request-Id,Retry-After,X-Expires-At,ETag,Waypost-Pass,Waypost-Challenge',
  'Cache-Control': 'no-store',
  'Content-Security-Policy': "default-src 'none'; frame-ancestors 'none'",
  'Cross-Origin-Resource-Policy': 'cross-origin',
  'Referrer-Policy': 'no-referrer',
  'X-Content-Type-Options': 'nosniff',
  'X-Frame-Options': 'DENY',
}

const PREFLIGHT_HEADERS = {
  'Access-Control-Allow-Methods': METHODS.join(','),
  'Access-Control-Allow-Headers':
    'Authorization,Content-Type,If-None-Match,Waypost-Device-Key,Waypost-Key,traceparent',
  'Access-Control-Max-Age': '86400',
}

/** Returns the headers that every response to this request must have. */
export function requiredHeaders({ method, headers }: Request, env: Env): Record<string, string> {
  const required: Record<string, string> = { ...COMMON_HEADERS }
  if (method === 'OPTIONS') {
    Object.assign(required, PREFLIGHT_HEADERS)
  }

  const origin = allowedOrigin(headers.get('Origin') ?? '', env)
  if (origin !== null) {
    required['Access-Control-Allow-Origin'] = origin
  }

  // This tells caches that the response depends on the origin.
  if (origin !== '*') {
    required.Vary = 'Origin'
  }

  return required
}

/**
 * Returns the origin for `Access-Control-Allow-Origin`, or null if this page may not read the
 * response. While a setting is invalid, any page may read the resulting error response.
 */
function allowedOrigin(origin: string, env: Env): string | null {
  const origins = settingsIfValid(env)?.ORIGINS
  if (origins === undefined || origins.size === 0) {
    return '*'
  }

  return origins.has(origin) ? origin : null
}

/** Middleware that adds those headers, and answers preflight requests. */
export function responseHeaders(c: EdgeContext, next: Next): ReturnType<MiddlewareHandler> {
  // The headers of a WebSocket upgrade response cannot be changed.
  if (isUpgrade(c.req.raw)) {
    return next()
  }

  for (const [name, value] of Object.entries(requiredHeaders(c.req.raw, c.env))) {
    c.header(name, value)
  }

  if (c.req.method === 'OPTIONS') {
    return Promise.resolve(c.body(null, 204))
  }

  return next()
}

// ---- errors -------------------------------------------------------------------------------------

/** Turns an error that a handler threw into a refusal. Unexpected errors reveal no details. */
export function errorResponse(error: Error, c: EdgeContext): Response {
  const quota = findQuotaProblem(error)
  if (quota !== undefined) {
    return refuse(c, 429, 'quota', quota, { retryAfterMs: QUOTA_RETRY_MS, detail: quota })
  }

  if (error instanceof Unavailable) {
    return refuse(c, 503, 'unavailable', error.message, { retryAfterMs: error.retryAfterMs })
  }

  // The client is not the outdated one, so it should keep trying until the next deploy.
  if (isNewerDataError(error)) {
    return refuse(c, 503, 'unavailable', NEWER_DATA_PROBLEM)
  }

  if (error instanceof Misconfigured) {
    return refuse(c, 500, 'misconfigured', error.message)
  }

  const advice = `look in its log for request ${c.get('requestId')}`
  return refuse(c, 500, 'internal', `the edge failed to handle the request; ${advice}`)
}

/** Answers the requests that no route has handled. `routes` is keyed by method and path. */
export function refuseUnrouted(app: Hono<EdgeHonoEnv>, routes: object): void {
  for (const [path, methods] of methodsByPath(routes)) {
    app.all(path, (c) =>
      refuse(c, 405, 'method-not-allowed', `${c.req.method} is not served here; use ${methods}`, {
        headers: { Allow: methods },
      }),
    )
  }

  app.notFound((c) => refuse(c, 404, 'not-found', `nothing is served at ${c.req.path}`))
}

/** Returns the value of the `Allow` header for each path. */
function methodsByPath(routes: object): Map<string, string> {
  const allowHeaders = new Map<string, string>()

  for (const methodAndPath of Object.keys(routes)) {
    const [, path = ''] = methodAndPath.split(' ')
    const isServed = (method: string) => `${method === 'HEAD' ? 'GET' : method} ${path}` in routes
    allowHeaders.set(path, [...METHODS.filter(isServed), 'OPTIONS'].join(', '))
  }

  return allowHeaders
}
