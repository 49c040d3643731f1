// Admits third-party clients such as PeerJS and y-websocket. route-access.ts calls this for their
// routes.
//
// Unlike Waypost's clients, they have no key with which to prove a peer id. The blacklist therefore
// identifies such a client by its user id, or by its address if it has no user id.
// They also cannot renew their authorization. So on a *closed* edge, which admits only users whom
// the application authorizes, their sockets get a fixed expiry time.

import { type Access, isReadOnly, TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import type { AdmittedCaller } from '../../../protocol/core/access/socket-caller.ts'
import { admissionFingerprint } from '../../../protocol/core/admission/fingerprint.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { hashText } from '../admission-context.ts'
import { getPayer } from '../budget.ts'
import type { EdgeContext, ThirdPartyRule } from '../feature.ts'
import { findBan, findRevocation } from '../feature-hooks.ts'
import { hashAddress } from '../middleware/client-address.ts'
import { takePeerToken } from '../middleware/rate-limit.ts'
import type { RequestRefusal } from '../refusal.ts'
import { accessMode, decideAccess, UNEXPECTED_TOKEN } from './authorization.ts'
import { Denial } from './denial.ts'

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
export async function admitCompatClient(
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
    fingerprint: admissionFingerprint(c.env),
    untilMs: access && socketExpiryMs(access),
    // `findRevocation` has set this if the user's token can be revoked later.
    grant: c.get('grant'),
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
