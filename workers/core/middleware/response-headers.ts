// Adds security and CORS headers to every response. Responses cannot be framed, sniffed or executed. Any page may read them unless ORIGINS
// restricts that, which is safe because the edge uses no cookies. The dashboard's files have their own headers.
//
// hono's CORS middleware modifies the finished response, which costs 0.1 ms per request (two thirds of the platform's own overhead). We use
// it only for preflights, and otherwise set the headers before the response is created.

import type { MiddlewareHandler, Next } from 'hono'
import { cors } from 'hono/cors'
import type { EdgeContext } from '../feature.ts'
import { isUpgrade } from '../refusal.ts'
import { allowedOrigin } from './request-filter.ts'

/** Strict-Transport-Security is left to the owner of the domain: it applies to the whole host, and our header would override the site's. */
const SECURITY_HEADERS: Readonly<Record<string, string>> = {
  'Content-Security-Policy': "default-src 'none'; frame-ancestors 'none'",
  'Cross-Origin-Resource-Policy': 'cross-origin',
  'Referrer-Policy': 'no-referrer',
  'X-Content-Type-Options': 'nosniff',
  'X-Frame-Options': 'DENY',
}
const EXPOSED_HEADERS = ['X-Request-Id', 'Retry-After', 'X-Expires-At', 'ETag']

const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'OPTIONS']
const ALLOWED_HEADERS = ['Authorization', 'Content-Type', 'If-None-Match', 'traceparent']
const PREFLIGHT_SECONDS = 86_400

/** Headers for responses that are created before the request reaches hono. */
export const COMMON_HEADERS: Readonly<Record<string, string>> = {
  'Access-Control-Expose-Headers': EXPOSED_HEADERS.join(','),
  'X-Content-Type-Options': 'nosniff',
}

export const PREFLIGHT_HEADERS: Readonly<Record<string, string>> = {
  'Access-Control-Allow-Methods': METHODS.join(','),
  'Access-Control-Allow-Headers': ALLOWED_HEADERS.join(','),
  'Access-Control-Max-Age': `${PREFLIGHT_SECONDS}`,
}

const commonEntries = Object.entries({
  ...SECURITY_HEADERS,
  'Access-Control-Expose-Headers': EXPOSED_HEADERS.join(','),
})

const preflight = cors({
  origin: (origin, c) => allowedOrigin(origin, (c as EdgeContext).env),
  allowMethods: METHODS,
  allowHeaders: ALLOWED_HEADERS,
  exposeHeaders: EXPOSED_HEADERS,
  maxAge: PREFLIGHT_SECONDS,
})

export function responseHeaders(c: EdgeContext, next: Next): ReturnType<MiddlewareHandler> {
  // The headers of a WebSocket upgrade response cannot be changed.
  if (isUpgrade(c.req.raw)) return next()
  for (const [name, value] of commonEntries) c.header(name, value)
  if (c.req.method === 'OPTIONS') return preflight(c, next)
  setAllowedOrigin(c)
  return next()
}

function setAllowedOrigin(c: EdgeContext): void {
  const readable = allowedOrigin(c.req.raw.headers.get('Origin') ?? '', c.env)
  if (readable !== null) c.header('Access-Control-Allow-Origin', readable)
  // Tells caches that the response depends on the origin.
  if (readable !== '*') c.header('Vary', 'Origin', { append: true })
}
