// Access control for all routes. Every route declares who may call it (`Route.access`), and
// `checkAccess` enforces that before the handler runs, for HTTP requests and sockets alike.

import {
  type Access,
  isForNetwork,
  isReadOnly,
  TOKEN_LENGTH_MAX,
} from '../../protocol/core/access/access.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { AdmittedCaller } from '../../protocol/core/access/socket-caller.ts'
import type { Pass } from '../../protocol/core/admission/pass.ts'
import { PASS_HEADERS } from '../../protocol/core/admission/pass-request.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import {
  type AuthenticatedPeer,
  authenticateRequest,
  authenticateSocket,
} from '../bootstrap/authentication.ts'
import { isViewOpen, refuseUnlessAdmin } from '../core/access/admin-token.ts'
import {
  accessMode,
  Denial,
  decideAccess,
  getSettingsHash,
  issueLease,
  UNEXPECTED_TOKEN,
} from '../core/access/authorization.ts'
import { readPeerCredentials } from '../core/access/credentials.ts'
import { admitServer } from '../core/access/server-credential.ts'
import { hashAddress } from '../core/client-address.ts'
import { hashText } from '../core/edge-keys.ts'
import { findUnlistedNetwork } from '../core/enabled.ts'
import type { EdgeContext, PeerRule, Route, ThirdPartyRule } from '../core/feature.ts'
import { findBan, findRevocation } from '../core/feature-hooks.ts'
import { counters } from '../core/metrics/counters.ts'
import { NO_LABELS } from '../core/metrics/prometheus.ts'
import { getPayer } from '../core/payments.ts'
import { isUpgrade, type RequestRefusal, refuseWith } from '../core/refusal.ts'
import { takePeerToken } from '../rate-limit/rate-limit.ts'

/**
 * Returns a refusal if access is denied. If access is granted, returns undefined and records the
 * caller on the context: `pass` and `lease` for a peer, or `compat` for a third-party client.
 */
export async function checkAccess(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const rule = route.access

  switch (rule) {
    case 'public':
      return undefined
    case 'admin':
      return refuseUnlessAdmin(c)
    case 'viewer':
      return refuseUnlessViewer(c)
    case 'viewerIfClosed':
      return accessMode(c) === 'open' ? undefined : refuseUnlessViewer(c)
    case 'server':
      return toResponse(c, await admitServer(c))
  }

  // This rule is for third-party clients, such as PeerJS, which have no pass.
  if ('roomToAuthorize' in rule) {
    return toResponse(c, await admitCompatClient(c, rule))
  }

  return toResponse(c, await admitPeer(c, rule, route))
}

function toResponse(c: EdgeContext, refusal: RequestRefusal | undefined): Response | undefined {
  return refusal && refuseWith(c, refusal)
}

/**
 * Viewing a network's peers and metrics needs the admin token, unless the operator has waived it.
 */
async function refuseUnlessViewer(c: EdgeContext): Promise<Response | undefined> {
  return isViewOpen(c) ? undefined : refuseUnlessAdmin(c)
}

/** Checks a Waypost client, and returns the first refusal. */
async function admitPeer(
  c: EdgeContext,
  rule: PeerRule,
  route: Route,
): Promise<RequestRefusal | undefined> {
  const isOpenEdge = accessMode(c) === 'open'

  // A client that sends a token expects the edge to keep strangers out, so an open edge refuses it
  // rather than leave the application unprotected. The client cannot check this alone, because the
  // edge may lose its TOKEN_SECRET after the client has fetched the edge's access mode.
  if (isOpenEdge && presentsToken(c.req.raw)) {
    return UNEXPECTED_TOKEN
  }

  if (isOpenEdge && rule.anonymous) {
    return undefined
  }

  // 1. The pass says who the peer is.
  const authentication = await authenticate(c, rule, route)
  if (isRefusal(authentication)) {
    return authentication
  }

  const { pass, token } = authentication
  const peer = pass.subject

  // 2. The application decides what the peer may do in the request's room. For a request about a
  // document, that is a reserved room name which stands for the document.
  const { right, scope: findRoomOfDocument } = rule
  const room = c.req.param('room') ?? (await findRoomOfDocument?.(c, peer))
  const lease = isOpenEdge ? undefined : await issueLease(c, { subject: peer, token, right, room })
  if (lease instanceof Denial) {
    return refuseDenied(c, peer, lease, route)
  }

  // 3. The user may have revoked the token since it was issued. The blacklist may need a call to an
  // object too, so we have our copy of it refreshed at the same time.
  const mayRefreshBans = !isOpenEdge && !rule.isForRecovery
  const [revocation] = await Promise.all([
    findRevocation(c, peer),
    mayRefreshBans ? findBan(c, peer) : undefined,
  ])
  if (revocation !== undefined) {
    return revocation
  }

  // 4. The rate limit and the blacklist come last, so that a caller without a genuine token cannot
  // cause any write. Recovery routes skip both: a user needs them to lock out a thief who has the
  // peer's key, and the thief could use up the limit or get the peer banned.
  if (!rule.isForRecovery) {
    const refusal = await checkRateLimitAndBan(c, peer)
    if (refusal !== undefined) {
      return refusal
    }
  }

  recordAdmission(c, pass, lease)
  return undefined
}

function authenticate(
  c: EdgeContext,
  rule: PeerRule,
  route: Route,
): Promise<AuthenticatedPeer | RequestRefusal> {
  const expectedPeer = rule.owner?.(c)

  // A route that declares the status 101 (Switching Protocols) is a WebSocket.
  return 101 in route.responses
    ? authenticateSocket(c, expectedPeer, c.req.param('room'))
    : authenticateRequest(c, expectedPeer, rule.issuesPass)
}

function isRefusal(result: AuthenticatedPeer | RequestRefusal): result is RequestRefusal {
  return 'status' in result
}

function recordAdmission(c: EdgeContext, pass: Pass, lease: Lease | undefined): void {
  // A pass that was issued during the authentication leaves the edge only now that its owner is
  // admitted. A socket's object sends it in its welcome.
  const newPass = c.get('newPass')
  if (newPass !== undefined) {
    counters.passesIssued.add(NO_LABELS)
    if (!isUpgrade(c.req.raw)) {
      c.header(PASS_HEADERS.pass, newPass)
    }
  }

  // If the token can be revoked later, `findRevocation` has described it in `tokenInfo`. The
  // lease carries it to the Durable Object, which can then close the socket after a revocation.
  const tokenInfo = c.get('tokenInfo')
  c.set('lease', lease && tokenInfo ? { ...lease, tokenInfo } : lease)
  c.set('pass', pass)
}

/** Returns the refusal for a peer whom the application has denied, and calls `onDenied`. */
async function refuseDenied(
  c: EdgeContext,
  peer: Uint8Array,
  denial: Denial,
  { onDenied }: Route,
): Promise<RequestRefusal> {
  const { reason } = denial
  if (denial.isExpired) {
    return { status: 403, code: 'token-expired', message: reason, detail: reason }
  }

  // `onDenied` calls Durable Objects, which strangers must not be able to trigger at will. Each
  // call also counts against the peer's rate limit.
  if (onDenied !== undefined && !isStranger(c)) {
    const limitRefusal = await checkRateLimitAndBan(c, peer)
    if (limitRefusal === undefined) {
      onDenied(c)
    }
  }

  return { status: 403, code: 'not-allowed', message: reason, detail: reason }
}

/** True if nothing suggests that a caller who was denied has ever been admitted to this network. */
function isStranger(c: EdgeContext): boolean {
  const access = c.get('access') ?? c.get('tokenAccess')
  if (access !== undefined) {
    return !isForNetwork(access, c.get('network'))
  }

  // A hook's refusal names no network, so this one could be invented.
  const mayBeFormerUser = accessMode(c) === 'hook'
  return !mayBeFormerUser || findUnlistedNetwork(c) !== undefined
}

async function checkRateLimitAndBan(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<RequestRefusal | undefined> {
  const retryAfterMs = takePeerToken(c, peer)
  if (retryAfterMs > 0) {
    const message = 'too many requests from this peer; try again later'
    return { status: 429, code: 'rate-limited', message, retryAfterMs }
  }

  return findBan(c, peer)
}

/** True if the credentials have the form `pass.token`, even if the token is empty. */
function presentsToken(request: Request): boolean {
  return readPeerCredentials(request)?.includes('.') === true
}

// ---- third-party clients ------------------------------------------------------------------------

// Clients such as PeerJS and y-webrtc have no key with which to prove a peer id. The blacklist
// therefore identifies such a client by its user id, or by its address if it has no user id. They
// also cannot renew their authorization, so on a closed edge their sockets get a fixed expiry time.

/** Maximum lifetime of a socket, and so the longest delay before its access is decided again. */
const SOCKET_LIFETIME_MS = 3_600_000
/** What the `authorize` hook sees as the peer, because these clients have no key. */
const NO_PEER_ID = ''
/** Part of the hashed text, so that this hash of an address differs from all others. */
const ADDRESS_HASH_PURPOSE = 'a compat client'

interface Identity {
  /** Undefined for requests that are exempt from limits, such as those in local development. */
  readonly addressHash: Uint8Array | undefined
  /** Stands in for a peer id. It is the hash of the user id, or else `addressHash`. */
  readonly peer: Uint8Array | undefined
}

/**
 * Returns a refusal, or stores the admitted client in the context as `compat`. These clients have
 * no read-only mode, so on a closed edge the user must be allowed to send in the room.
 */
async function admitCompatClient(
  c: EdgeContext,
  { roomToAuthorize, allowsForeignTokenParam }: ThirdPartyRule,
): Promise<RequestRefusal | undefined> {
  const isOpenEdge = accessMode(c) === 'open'

  // An application that sends an access token expects the edge to keep strangers out, which an open
  // edge does not do.
  if (isOpenEdge && !allowsForeignTokenParam && c.req.query('token')) {
    return UNEXPECTED_TOKEN
  }

  const room = roomToAuthorize(c)
  const access = isOpenEdge ? undefined : await decideRoomAccess(c, room)
  if (access instanceof Denial) {
    return { status: 403, code: 'not-allowed', message: `${access.reason} (room ${room})` }
  }

  const addressHash = await hashAddress(c.req.raw, c.env, ADDRESS_HASH_PURPOSE)
  let peer = addressHash

  if (access?.userId !== undefined) {
    peer = await compatUserPeer(access.userId)

    const refusal = await checkUser(c, peer)
    if (refusal !== undefined) {
      return refusal
    }
  }

  if (peer !== undefined) {
    const ban = await findBan(c, peer)
    if (ban !== undefined) {
      return ban
    }
  }

  const socketCaller = await describeClient(c, { addressHash, peer }, access)
  c.set('compat', { socketCaller, access })
  return undefined
}

/** Refuses a user whose token has been revoked, or who makes too many requests. */
async function checkUser(c: EdgeContext, peer: Uint8Array): Promise<RequestRefusal | undefined> {
  const revocation = await findRevocation(c, peer)
  if (revocation !== undefined) {
    return revocation
  }

  const retryAfterMs = takePeerToken(c, peer)
  if (retryAfterMs > 0) {
    const message = 'too many requests from this user'
    return { status: 429, code: 'rate-limited', message, retryAfterMs }
  }

  return undefined
}

/** Returns what the Durable Object must know about the client. An open edge has no `access`. */
async function describeClient(
  c: EdgeContext,
  { addressHash, peer }: Identity,
  access: Access | undefined,
): Promise<AdmittedCaller> {
  return {
    settingsHash: getSettingsHash(c),
    untilMs: access && socketExpiryMs(access),
    // `findRevocation` has set this if the user's token can be revoked later.
    tokenInfo: c.get('tokenInfo'),
    payer: await getPayer(c, access?.userId),
    address: addressHash && toBase64url(addressHash),
    peer: peer && toBase64url(peer),
  }
}

function socketExpiryMs({ expiresAt }: Access): number {
  return Math.min(expiresAt?.getTime() ?? Infinity, Date.now() + SOCKET_LIFETIME_MS)
}

/** Returns the id under which the blacklist knows the user of a third-party client. */
export function compatUserPeer(userId: string): Promise<Uint8Array> {
  return hashText(`waypost/1 compat user ${userId}`)
}

/** The token is in the query, because these clients cannot set headers. */
async function decideRoomAccess(c: EdgeContext, room: string): Promise<Access | Denial> {
  const token = c.req.query('token')
  if (token === undefined && accessMode(c) === 'token') {
    return new Denial('this edge needs a token; add ?token= to the URL')
  }

  if (token !== undefined && token.length > TOKEN_LENGTH_MAX) {
    return new Denial('the token is too long')
  }

  const need = { network: c.get('network'), room, right: 'join' } as const
  const access = await decideAccess(c, NO_PEER_ID, token, need)
  if (access instanceof Denial) {
    return access
  }

  if (isReadOnly(access, { room })) {
    return new Denial('the user may only read this room')
  }

  const maySend = access.rights?.includes('send') ?? true
  return maySend ? access : new Denial("the user lacks the right 'send'")
}
