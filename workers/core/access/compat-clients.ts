// Admits third-party clients such as PeerJS and y-websocket. route-access.ts calls this for their
// routes.
//
// Unlike Waypost's clients, they have no key with which to prove a peer id. The blacklist therefore
// identifies such a client by its user id, or by its address if it has no user id.
// They also cannot renew their authorization. So on a *closed* edge, which admits only users whom
// the application authorizes, their sockets get a fixed expiry time.

import { type Access, isReadOnly, TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import { admissionFingerprint } from '../../../protocol/core/admission/fingerprint.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { hashText } from '../admission-context.ts'
import { getPayer } from '../budget.ts'
import type { CompatAccess, EdgeContext } from '../feature.ts'
import { admitPeer, checkGrantedAccess } from '../feature-hooks.ts'
import { hashAddress } from '../middleware/client-address.ts'
import { peerWaitMs } from '../middleware/rate-limit.ts'
import type { HttpRefusal } from '../refusal.ts'
import { accessMode, decideAccess, UNEXPECTED_TOKEN_MESSAGE } from './authorization.ts'
import { Denial } from './denial.ts'

/** Maximum lifetime of a socket, and so the longest delay before its access is decided again. */
const SOCKET_LIFETIME_MS = 3_600_000
/** What the `authorize` hook sees as the peer, because these clients have no key. */
const NO_PEER_ID = ''

/**
 * Returns a refusal, or stores the admitted client in the context as `compat`. These clients have
 * no read-only mode, so on a closed edge the user must be allowed to send in the room.
 */
export async function admitCompatClient(
  c: EdgeContext,
  { compatRoom, hasOwnToken }: CompatAccess,
): Promise<HttpRefusal | undefined> {
  const isOpenEdge = accessMode(c) === 'open'

  // An application that sends an access token expects the edge to keep strangers out, which an open
  // edge does not do. `hasOwnToken` marks clients that use `?token=` for something else.
  if (isOpenEdge && !hasOwnToken && c.req.query('token')) {
    return {
      status: 403,
      code: 'not-allowed',
      message: UNEXPECTED_TOKEN_MESSAGE,
      detail: UNEXPECTED_TOKEN_MESSAGE,
    }
  }

  const room = compatRoom(c)
  const access = isOpenEdge ? undefined : await decideRoomAccess(c, room)
  if (access instanceof Denial) {
    return { status: 403, code: 'not-allowed', message: `${access.reason} (room ${room})` }
  }

  const address = await hashAddress(c.req.raw, c.env, 'a compat client')

  // The checks below expect a peer id, so a hash of the user id takes its place.
  const userPeer = access?.userId === undefined ? undefined : await compatUserPeer(access.userId)

  const revocation = userPeer && (await checkGrantedAccess(c, userPeer))
  if (revocation !== undefined) {
    return revocation
  }

  const retryAfterMs = userPeer === undefined ? 0 : peerWaitMs(c, userPeer)
  if (retryAfterMs > 0) {
    return {
      status: 429,
      code: 'rate-limited',
      message: 'too many requests from this user',
      retryAfterMs,
    }
  }

  const peer = userPeer ?? address
  const refusal = peer && (await admitPeer(c, peer))
  if (refusal !== undefined) {
    return refusal
  }

  // On an open edge there is no access to expire, so `untilMs` is undefined.
  const expiresAtMs = access?.expiresAt?.getTime() ?? Infinity
  const untilMs = access && Math.min(expiresAtMs, Date.now() + SOCKET_LIFETIME_MS)
  const payer = await getPayer(c, access?.userId)
  const client = {
    fingerprint: admissionFingerprint(c.env),
    untilMs,
    grant: c.get('grant'),
    payer,
    address: address && toBase64url(address),
    peer: peer && toBase64url(peer),
  }

  c.set('compat', { client, access })
  return undefined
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
