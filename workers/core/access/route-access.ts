// Access control for all routes. Every route declares who may call it (`Route.access`), and
// `checkAccess` enforces that before the handler runs, for HTTP requests and sockets alike.
//
// A peer is checked in three steps. Its pass proves who it is (authentication.ts). On a closed
// edge, the application then decides what the peer may do (authorization.ts). The peer's rate limit
// and the blacklist are applied last, so that a caller without a genuine token cannot cause any
// write. For a socket, the lease carries the peer's rights to the Durable Object.
//
// A *pass* is the credential that the edge issues to a peer that has proved that it owns its key. A
// *closed* edge admits only users whom the application authorizes, and an *open* one admits
// everyone. A *lease* records the application's decision for a limited time.

import { EXPIRED } from '../../../protocol/core/access/access.ts'
import { offeredPass } from '../../../protocol/core/room/upgrade-headers.ts'
import { isViewOpen, refuseUnlessAdmin } from '../admin-token.ts'
import { authenticateRequest, authenticateSocket } from '../authentication.ts'
import type { EdgeContext, PeerAccess, Route } from '../feature.ts'
import { admitPeer, checkGrantedAccess } from '../feature-hooks.ts'
import { counters } from '../metrics/counters.ts'
import { NO_LABELS } from '../metrics/prometheus.ts'
import { peerWaitMs } from '../middleware/rate-limit.ts'
import { type HttpRefusal, readBearer, refuseWith } from '../refusal.ts'
import { accessMode, grantLease, UNEXPECTED_TOKEN_MESSAGE } from './authorization.ts'
import { admitCompatClient } from './compat-clients.ts'
import { Denial } from './denial.ts'
import { admitServer } from './server-credential.ts'
import { TOKEN_REVOKED } from './token.ts'

/**
 * Returns a refusal if access is denied. If access is granted, returns undefined and records the
 * caller on the context: `pass` and `lease` for a peer, or `compat` for a third-party client.
 */
export async function checkAccess(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const { access } = route
  if (access === 'public' || (access === 'viewerIfClosed' && accessMode(c) === 'open')) {
    return undefined
  }

  if (access === 'server') {
    const refusal = await admitServer(c)
    return refusal && refuseWith(c, refusal)
  }

  // What remains of the named rules is `admin`, `viewer`, and `viewerIfClosed` on a closed edge.
  if (typeof access === 'string') {
    const needsNoToken = access !== 'admin' && isViewOpen(c)
    return needsNoToken ? undefined : refuseUnlessAdmin(c)
  }

  const refusal =
    'compatRoom' in access
      ? await admitCompatClient(c, access)
      : await admitPassHolder(c, access, route)

  return refusal && refuseWith(c, refusal)
}

/** Runs the three steps for a Waypost client, and returns the first refusal. */
async function admitPassHolder(
  c: EdgeContext,
  { right, anonymous, owner, scope, isForRecovery }: PeerAccess,
  { responses, onDenied }: Route,
): Promise<HttpRefusal | undefined> {
  // A route that declares the status 101 (Switching Protocols) is a WebSocket.
  const isSocket = 101 in responses
  const isOpenEdge = accessMode(c) === 'open'

  // A client that sends a token expects the edge to keep strangers out, so an open edge refuses it
  // rather than leave the application unprotected. The client cannot check this alone, because the
  // edge may lose its TOKEN_SECRET after the client has fetched the edge's access mode.
  if (isOpenEdge && presentsToken(c.req.raw)) {
    return {
      status: 403,
      code: 'not-allowed',
      message: UNEXPECTED_TOKEN_MESSAGE,
      detail: UNEXPECTED_TOKEN_MESSAGE,
    }
  }

  if (anonymous && isOpenEdge) {
    return undefined
  }

  const room = c.req.param('room')
  const caller = isSocket
    ? await authenticateSocket(c, owner?.(c), room)
    : await authenticateRequest(c, owner?.(c))
  if (!('pass' in caller)) {
    return caller
  }

  const { pass, token } = caller
  const roomOrDocument = room ?? (await scope?.(c, pass.subject))
  const lease = isOpenEdge
    ? undefined
    : await grantLease(c, { subject: pass.subject, token, right, room: roomOrDocument })

  if (lease instanceof Denial) {
    return refuseDenied(c, pass.subject, lease, onDenied)
  }

  const revocation = await checkGrantedAccess(c, pass.subject)
  if (revocation !== undefined) {
    return revocation
  }

  // Someone who has stolen the peer's key could use up its rate limit, or get it banned. Neither
  // therefore applies to the routes with which a user locks out such a thief.
  const limitRefusal = isForRecovery ? undefined : await limitPeer(c, pass.subject)
  if (limitRefusal !== undefined) {
    return limitRefusal
  }

  if (c.get('newPass') !== undefined) {
    counters.passes.add(NO_LABELS)
  }

  // The users feature has set `grant` if this access can be revoked. The Durable Object gets it
  // with the lease, so that it can close the socket after a revocation.
  const grant = c.get('grant')
  c.set('pass', pass)
  c.set('lease', lease && grant ? { ...lease, grant } : lease)
  return undefined
}

/** Returns the refusal for a peer whom the application has denied, and calls the route's hook. */
async function refuseDenied(
  c: EdgeContext,
  peer: Uint8Array,
  { reason }: Denial,
  onDenied: Route['onDenied'],
): Promise<HttpRefusal> {
  const hasExpired = Object.values(EXPIRED).includes(reason)
  if (hasExpired) {
    return { status: 403, code: 'token-expired', message: reason, detail: reason }
  }

  // The hook calls Durable Objects, which strangers must not be able to trigger at will. If the
  // edge requires tokens, we call it only for a token with a valid signature. Each call also counts
  // against the peer's rate limit.
  const hasGenuineToken = c.get('tokenAccess') !== undefined || reason === TOKEN_REVOKED
  const isStranger = accessMode(c) === 'token' && !hasGenuineToken
  if (onDenied !== undefined && !isStranger) {
    const limitRefusal = await limitPeer(c, peer)
    if (limitRefusal === undefined) {
      onDenied(c)
    }
  }

  return { status: 403, code: 'not-allowed', message: reason, detail: reason }
}

/** Applies the peer's rate limit, and then the features' own checks, such as the blacklist. */
async function limitPeer(c: EdgeContext, peer: Uint8Array): Promise<HttpRefusal | undefined> {
  const retryAfterMs = peerWaitMs(c, peer)
  if (retryAfterMs > 0) {
    const message = 'too many requests from this peer; try again later'
    return { status: 429, code: 'rate-limited', message, retryAfterMs }
  }

  return admitPeer(c, peer)
}

/** True if the credentials have the form `pass.token`, even if the token is empty. */
function presentsToken(request: Request): boolean {
  const credentials =
    offeredPass(request.headers.get('Sec-WebSocket-Protocol')) ?? readBearer(request)
  return credentials?.includes('.') === true
}
