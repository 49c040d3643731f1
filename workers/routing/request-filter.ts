// Filters requests by method, declared length, host, origin, country and autonomous system, before
// any body is read. A request whose country or autonomous system is unknown fails an allow-list.

import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import { isAllowed } from '../../protocol/core/edge/settings/filter-lists.ts'
import { getLocalAccess } from '../core/access/credentials.ts'
import { isOwnOrigin } from '../core/access/own-origin.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { getCfProperties } from './region.ts'

export const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'OPTIONS']

export function checkRequest(c: EdgeContext): Response | undefined {
  const { method, headers } = c.req.raw
  if (!METHODS.includes(method)) {
    return refuse(c, 405, 'method-not-allowed', `the method must be one of ${METHODS.join(', ')}`)
  }

  const declaredLength = headers.get('Content-Length')
  if (declaredLength !== null && !/^\d+$/.test(declaredLength)) {
    return refuse(c, 400, 'malformed', 'the Content-Length must be a number')
  }

  const bytesMax = c.get('route')?.bytesMax ?? REQUEST_BYTES_MAX
  if (Number(declaredLength) > bytesMax) {
    return refuse(c, 413, 'too-large', `the body must have at most ${bytesMax} bytes`)
  }

  // A direct call from the application's server in this Worker has no host, origin or country to
  // check.
  if (getLocalAccess(c.req.raw) !== undefined) {
    return undefined
  }

  return checkHost(c) ?? checkAllowLists(c)
}

/** Refuses a request whose Host header names an origin that is not the edge's own. */
function checkHost(c: EdgeContext): Response | undefined {
  if (c.req.path === '/health' || isOwnOrigin(c.req.raw, c.get('settings').EDGE_ORIGINS)) {
    return undefined
  }

  const { origin } = new URL(c.req.url)
  const isListedWithHttps = c.get('settings').EDGE_ORIGINS.has(origin.replace('http:', 'https:'))
  const remedy = isListedWithHttps
    ? 'use HTTPS, and if a proxy provides it, declare that with `waypost serve --proxy`'
    : 'if it should be, add it to EDGE_ORIGINS'

  return refuse(c, 403, 'host-denied', `${origin} is not an origin of this edge; ${remedy}`)
}

function checkAllowLists(c: EdgeContext): Response | undefined {
  const { ORIGINS, COUNTRIES, ASNS } = c.get('settings')
  const allowsEveryone = ORIGINS.size === 0 && COUNTRIES.kind === 'any' && ASNS.kind === 'any'
  if (allowsEveryone) {
    return undefined
  }

  const url = new URL(c.req.url)

  // The health route is exempt, because uptime monitors can be anywhere.
  if (url.pathname === '/health') {
    return undefined
  }

  const origin = c.req.header('Origin')

  // Requests without an Origin header pass, because this setting only restricts web pages.
  const isForeignPage = origin !== undefined && origin !== url.origin
  if (isForeignPage && ORIGINS.size > 0 && !ORIGINS.has(origin)) {
    const message =
      "this edge does not serve this page's origin; add it to the edge's ORIGINS setting"

    // The page may read this refusal. Otherwise its browser would report a network failure.
    const headers = { 'Access-Control-Allow-Origin': '*' }
    return refuse(c, 403, 'origin-denied', message, { headers })
  }

  const { country, asn } = getCfProperties(c.req.raw)
  if (!isAllowed(COUNTRIES, toOptionalText(country))) {
    return refuse(c, 403, 'country-denied', 'this edge does not serve your country')
  }

  if (!isAllowed(ASNS, toOptionalText(asn))) {
    return refuse(c, 403, 'asn-denied', 'this edge does not serve your autonomous system')
  }

  return undefined
}

function toOptionalText(value: unknown): string | undefined {
  return value === undefined || value === null ? undefined : `${value}`
}
