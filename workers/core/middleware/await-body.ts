// Waits for a request's body, without letting slow senders fill up the isolate's limit on requests
// in flight (load-shedding.ts). Slow uploads have limits of their own instead.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import {
  bodyDeadlineMs,
  PROMPT_BODY_MS,
  SlowBodies,
} from '../../../protocol/core/edge/rate-limit/slow-bodies.ts'
import type { EdgeContext } from '../feature.ts'
import { refuse } from '../refusal.ts'
import { addressToLimit, splitSubnet } from './client-address.ts'
import { addInFlight, removeInFlight, shedder } from './load-shedding.ts'

const SLOW_RETRY_MS = 5_000

/** Shared by all requests of this isolate. */
const slowBodies = new SlowBodies()

/**
 * Waits for a body of up to `bytes` bytes, or returns a refusal. The sender decides how long that
 * takes, so the request gives up its place among those in flight until the body has arrived.
 */
export async function awaitBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  // The application's own server is never counted as in flight, and is exempt here too.
  const wasInFlight = removeInFlight(c)
  if (!wasInFlight) {
    return pendingBody
  }

  // Most bodies arrive at once. Only the others count against the limits on slow uploads.
  const isPrompt = await arrivesWithin(pendingBody, PROMPT_BODY_MS)
  const body = isPrompt ? await pendingBody : await awaitSlowBody(c, pendingBody, bytes)
  if (body instanceof Response) {
    return body
  }

  const refusal = addInFlight(c)
  return refusal ?? body
}

function arrivesWithin(pendingBody: Promise<unknown>, timeoutMs: number): Promise<boolean> {
  const arrival = pendingBody.then(() => true)
  return withDeadline(arrival, timeoutMs, () => false)
}

/** Limits the number of slow uploads, and gives each a deadline that depends on its size. */
async function awaitSlowBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  const address = addressToLimit(c.req.raw, c.env)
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
