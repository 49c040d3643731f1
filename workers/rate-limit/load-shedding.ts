// Applies the load shedder (protocol/core/edge/rate-limit/load-shedder.ts) at two points.
// `shedEarly` runs before routing, where a refusal takes a third less CPU time than at any later
// stage. `shedLoad` runs after the other checks, because it needs the route's priority.
//
// A peer that has a pass gets a small allowance of its own during a flood, because it may share its
// address with the attacker.

import type { Next } from 'hono'
import { knownPassSecret } from '../../protocol/core/admission/pass-secret.ts'
import { IN_FLIGHT_MAX, LoadShedder } from '../../protocol/core/edge/rate-limit/load-shedder.ts'
import { findPassHolder } from '../bootstrap/authentication.ts'
import { getLocalAccess } from '../core/access/credentials.ts'
import { hasServerCredential } from '../core/access/server-credential.ts'
import { addressToLimit } from '../core/client-address.ts'
import type { EdgeContext, Env } from '../core/feature.ts'
import { counters } from '../core/metrics/counters.ts'
import { refuse } from '../core/refusal.ts'
import { settingsIfValid } from '../core/settings.ts'
import { areObjectsSlow } from '../routing/object-calls.ts'
import { requiredHeaders } from '../routing/responses.ts'

/** A maximum rate of 0 turns the limit off. */
const NO_LIMIT = 0

/** Shared by all requests of this isolate. */
export const shedder = new LoadShedder()
/** The requests that the shedder counts at the moment. */
const inFlight = new WeakSet<EdgeContext>()

/**
 * Rate limits each address while too many requests are arriving. In the normal case it returns
 * undefined synchronously.
 */
export function shedEarly(request: Request, env: Env): undefined | Promise<Response | undefined> {
  const nowMs = Date.now()
  const ratePerSecondMax = settingsIfValid(env)?.OVERLOAD_REQUESTS_PER_SECOND ?? NO_LIMIT
  const isFlooded = shedder.flood.countAndCheckFlood(ratePerSecondMax, nowMs)
  if (!isFlooded) {
    return undefined
  }

  const address = addressToLimit(request, env)
  if (address === undefined) {
    return undefined
  }

  const waitMs = shedder.flood.admitAddressOrWaitMs(address, nowMs)
  return waitMs === 0 ? undefined : answerOverLimit(request, env, waitMs)
}

/**
 * Handles a request from an address that is over its limit. A preflight is answered, a request
 * whose credentials exempt it goes on (undefined), and any other is refused.
 */
async function answerOverLimit(
  request: Request,
  env: Env,
  waitMs: number,
): Promise<Response | undefined> {
  const headers = { ...requiredHeaders(request, env), 'X-Request-Id': crypto.randomUUID() }

  // Preflights have no pass, and answering one costs no more than refusing it.
  if (request.method === 'OPTIONS' && request.headers.has('Access-Control-Request-Method')) {
    return new Response(null, { status: 204, headers })
  }

  const isExempt =
    (await hasServerCredential(request, env)) || (await isExemptPassHolder(request, env))
  if (isExempt) {
    return undefined
  }

  shedder.noteShed('flood', Date.now())
  counters.refusals.add('code="rate-limited",over="early"')

  const message = `too many requests from this address while the edge is overloaded; try again in ${waitMs} ms`

  // WebSocket upgrades get this HTTP response too, because opening a socket just to send the reason
  // would cost too much.
  return Response.json(
    { error: { code: 'rate-limited', message, retryAfterMs: waitMs } },
    { status: 429, headers: { ...headers, 'Retry-After': `${Math.ceil(waitMs / 1_000)}` } },
  )
}

/**
 * Returns true if the request has a valid pass, and the peer is within the small rate limit that
 * applies to pass holders.
 */
async function isExemptPassHolder(request: Request, env: Env): Promise<boolean> {
  // Checking a pass needs the edge's secret, which may have to be fetched from a Durable Object. A
  // flood must not cause such calls, so nobody is exempt until an admitted request has fetched the
  // secret.
  if (knownPassSecret(env) === undefined) {
    return false
  }

  const peer = await findPassHolder(request, env)
  return peer !== undefined && shedder.flood.admitPeerOrWaitMs(peer, Date.now()) === 0
}

/** Runs the rest of the request, unless too many requests of its priority are already in flight. */
export async function shedLoad(c: EdgeContext, next: Next): Promise<Response | undefined> {
  // The application's server calls the edge from within this Worker, often on behalf of a request
  // that is already in flight. Refusing its calls would only hold up that request, so they are
  // exempt.
  if (getLocalAccess(c.req.raw) !== undefined) {
    await next()
    return undefined
  }

  const refusal = addInFlight(c)
  if (refusal !== undefined) {
    return refusal
  }

  try {
    await next()
  } finally {
    removeInFlight(c)
  }

  return undefined
}

/** Counts the request as in flight, or returns a refusal if there is no room for it. */
export function addInFlight(c: EdgeContext): Response | undefined {
  const priority = c.get('priority')
  const nowMs = Date.now()
  const retryAfterMs = shedder.inFlight.enterOrWaitMs(
    priority,
    areObjectsSlow(nowMs),
    nowMs,
    IN_FLIGHT_MAX,
  )
  if (retryAfterMs === 0) {
    inFlight.add(c)
    return undefined
  }

  shedder.noteShed('in-flight', nowMs)
  counters.shed.add(`priority="${priority}"`)
  c.get('meter').markShed()

  return refuse(c, 503, 'overloaded', 'the edge is overloaded; try again later', { retryAfterMs })
}

/** Stops counting the request as in flight. Returns false if it was not counted. */
export function removeInFlight(c: EdgeContext): boolean {
  const wasCounted = inFlight.delete(c)
  if (wasCounted) {
    shedder.inFlight.leave(c.get('priority'))
  }

  return wasCounted
}
