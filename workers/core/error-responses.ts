// The responses to requests whose handler has thrown, or that have no handler at all.

import type { Hono } from 'hono'
import { untilTomorrowMs } from '../../protocol/core/edge/budget/machine.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { Misconfigured, Unavailable } from './errors.ts'
import type { EdgeContext, EdgeHonoEnv } from './feature.ts'
import { METHODS } from './middleware/request-filter.ts'
import { refuse } from './refusal.ts'

/** Turns an error that a handler threw into a refusal. Unexpected errors reveal no details. */
export function errorResponse(error: Error, c: EdgeContext): Response {
  const quota = findQuotaProblem(error)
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
