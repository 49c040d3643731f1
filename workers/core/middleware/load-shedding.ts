// Applies the load shedder (protocol/core/edge/rate-limit/load-shedder.ts) at two points.
// `shedEarly` runs before routing, where a refusal takes a third less CPU time than at any later
// stage. `shedLoad` runs after the other checks, because it needs the route's priority.
// A request does not count as in flight while it waits for its own body (`awaitBody`).
//
// A *pass* is the credential that proves a peer's id. A peer that has one gets a small allowance of
// its own during a flood, because it may share its address with the attacker.

import type { Next } from 'hono'
import { isAdmissionRefusal } from '../../../protocol/core/admission/challenge.ts'
import { checkPass } from '../../../protocol/core/admission/pass.ts'
import { knownPassSecret } from '../../../protocol/core/admission/pass-secret.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { IN_FLIGHT_MAX } from '../../../protocol/core/edge/rate-limit/in-flight-limiter.ts'
import { LoadShedder } from '../../../protocol/core/edge/rate-limit/load-shedder.ts'
import {
  bodyDeadlineMs,
  PROMPT_BODY_MS,
  SlowBodies,
} from '../../../protocol/core/edge/rate-limit/slow-bodies.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { offeredPass } from '../../../protocol/core/room/upgrade-headers.ts'
import { splitCredentials } from '../access/authorization.ts'
import { getLocalAccess } from '../access/local-requests.ts'
import { hasServerCredential } from '../access/server-credential.ts'
import { getKeyRing, hash } from '../admission-context.ts'
import type { EdgeContext, Env } from '../feature.ts'
import { areObjectsSlow, counters } from '../metrics/counters.ts'
import { readBearer, refuse } from '../refusal.ts'
import { settingsIfValid } from '../settings/settings.ts'
import { limitedAddress, splitSubnet } from './client-address.ts'
import { requiredHeaders } from './response-headers.ts'

const STILL_ARRIVING = Symbol('slow')
const SLOW_RETRY_MS = 5_000

/** Shared by all requests of this isolate. */
export const shedder = new LoadShedder()
const slowBodies = new SlowBodies()
/** The requests that the shedder counts at the moment. */
const inFlight = new WeakSet<EdgeContext>()

/**
 * Rate limits each address while too many requests are arriving. In the normal case it returns
 * undefined synchronously.
 */
export function shedEarly(request: Request, env: Env): undefined | Promise<Response | undefined> {
  const nowMs = Date.now()
  const ratePerSecondMax = settingsIfValid(env)?.OVERLOAD_REQUESTS_PER_SECOND ?? 0
  const isFlooded = shedder.flood.countAndCheckFlood(ratePerSecondMax, nowMs)
  if (!isFlooded) {
    return undefined
  }

  const address = limitedAddress(request, env)
  if (address === undefined) {
    return undefined
  }

  const waitMs = shedder.flood.admitAddressOrWaitMs(address, nowMs)
  return waitMs === 0 ? undefined : refuseEarly(request, env, waitMs)
}

/** Refuses a request from an address that is over its limit, unless its credentials exempt it. */
async function refuseEarly(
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

/** Returns the peer's network and id if the request carries a valid pass. */
export async function findPassHolder(request: Request, env: Env): Promise<string | undefined> {
  const text = offeredPass(request.headers.get('Sec-WebSocket-Protocol')) ?? readBearer(request)
  if (text === undefined) {
    return undefined
  }

  const network = new URL(request.url).searchParams.get('network') ?? DEFAULT_NETWORK
  const ring = await getKeyRing(env)
  const pass = await checkPass(hash, ring, splitCredentials(text).pass, { network }, Date.now())

  return isAdmissionRefusal(pass) ? undefined : `${network}/${peerIdText(pass.subject)}`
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
function addInFlight(c: EdgeContext): Response | undefined {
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
function removeInFlight(c: EdgeContext): boolean {
  const wasCounted = inFlight.delete(c)
  if (wasCounted) {
    shedder.inFlight.leave(c.get('priority'))
  }

  return wasCounted
}

/**
 * Waits for a body of up to `bytes` bytes, or returns a refusal. The sender decides how long that
 * takes, so the request gives up its place among those in flight until the body has arrived.
 */
export async function awaitBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  const wasInFlight = removeInFlight(c)
  if (!wasInFlight) {
    return pendingBody
  }

  // Most bodies arrive at once. Only the others count against the limits on slow uploads.
  const promptBody = await withDeadline(pendingBody, PROMPT_BODY_MS, () => STILL_ARRIVING)
  const body =
    promptBody === STILL_ARRIVING ? await awaitSlowBody(c, pendingBody, bytes) : await pendingBody
  if (body instanceof Response) {
    return body
  }

  const refusal = addInFlight(c)
  return refusal ?? body
}

/** Limits the number of slow uploads, and gives each a deadline that depends on its size. */
async function awaitSlowBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  const address = limitedAddress(c.req.raw, c.env)
  if (address === undefined) {
    return pendingBody
  }

  const nowMs = Date.now()
  const deadlineMs = bodyDeadlineMs(bytes)
  const slowBody = { address: splitSubnet(address).range, untilMs: nowMs + deadlineMs }
  if (!slowBodies.add(slowBody, nowMs)) {
    shedder.noteShed('slow-bodies', nowMs)
    return refuse(c, 429, 'rate-limited', 'too many slow uploads are in progress', {
      retryAfterMs: SLOW_RETRY_MS,
    })
  }

  try {
    return await withDeadline(pendingBody, deadlineMs, () =>
      refuse(c, 408, 'timeout', `the request's body did not arrive within ${deadlineMs} ms`),
    )
  } finally {
    slowBodies.remove(slowBody)
  }
}
