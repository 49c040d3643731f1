// Adds security, cache and CORS headers to every response, and answers preflight requests.
// Responses cannot be framed, sniffed or executed, and are not cached unless the route sets its own
// Cache-Control. Any page may read the responses unless ORIGINS restricts the origins. This default
// is safe because the edge uses no cookies. The dashboard's files have their own headers.
//
// We do not use hono's CORS middleware, because it modifies the finished response, and doing so
// costs 0.1 ms per request.

import type { MiddlewareHandler, Next } from 'hono'
import type { EdgeContext, Env } from '../feature.ts'
import { isUpgrade } from '../refusal.ts'
import { settingsIfValid } from '../settings/settings.ts'
import { METHODS } from './request-filter.ts'

/**
 * Strict-Transport-Security is left to the owner of the domain: it applies to the whole host, and
 * our header would override the site's.
 */
const COMMON_HEADERS = {
  'Access-Control-Expose-Headers': 'X-Request-Id,Retry-After,X-Expires-At,ETag',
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
