// Authorization on a closed edge. The application decides what a peer may do through a signed
// token, the `authorize` hook, or both. An edge with neither is *open*. The decision about a socket
// is recorded in a *lease*, which the client must renew before it expires.
//
// route-access.ts calls `grantLease` once it has checked the peer's *pass*, the credential that
// proves its peer id. `decideAccess` makes the decision itself, and also serves third-party
// clients.

import {
  type Access,
  type AccessNeed,
  accessProblem,
  findDenial,
  parseDocumentScope,
  type Right,
  TOKEN_LENGTH_MAX,
} from '../../../protocol/core/access/access.ts'
import { createLease, type Lease, leaseLifetimeMs } from '../../../protocol/core/access/lease.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { GROUP_PREFIX } from '../../../protocol/core/room/origin.ts'
import type { EdgeContext } from '../feature.ts'
import { Denial } from './denial.ts'
import { getLocalAccess } from './local-requests.ts'
import { verifyToken } from './token.ts'

export const ACCESS_MODES = ['open', 'token', 'hook'] as const

/**
 * The error for a client that presents a token to an open edge. Together with its error code, the
 * text must fit into the 123 bytes of a socket's close reason.
 */
export const UNEXPECTED_TOKEN_MESSAGE =
  "this client has a token, but the edge is open to everyone; set the edge's TOKEN_SECRET, or remove `token`"

export function accessMode(c: EdgeContext): (typeof ACCESS_MODES)[number] {
  if (needsToken(c)) {
    return 'token'
  }

  return c.get('authorize') === undefined ? 'open' : 'hook'
}

/** On a closed edge, a shared cache must not serve one user's response to other callers. */
export function cacheScope(c: EdgeContext): 'public' | 'private' {
  return accessMode(c) === 'open' ? 'public' : 'private'
}

function needsToken(c: EdgeContext): boolean {
  const { TOKEN_SECRET, TOKEN_JWKS_URL } = c.get('settings')
  return TOKEN_SECRET !== '' || TOKEN_JWKS_URL !== ''
}

/**
 * Splits credentials of the form `pass.token`, where the token is in base64url. A token that cannot
 * be decoded counts as missing.
 */
export function splitCredentials(credentials: string): {
  readonly pass: string
  readonly token?: string
} {
  const [pass = '', encoded = ''] = credentials.split('.', 2)
  const bytes = fromBase64url(encoded)
  if (!bytes?.length || bytes.length > TOKEN_LENGTH_MAX) {
    return { pass }
  }

  return { pass, token: new TextDecoder().decode(bytes) }
}

interface LeaseRequest {
  /** The peer whose pass has been checked. */
  readonly subject: Uint8Array
  readonly token: string | undefined
  readonly right: Right | undefined
  readonly room: string | undefined
}

/** Call this only on a closed edge. */
export async function grantLease(
  c: EdgeContext,
  { subject, token, right, room }: LeaseRequest,
): Promise<Lease | Denial> {
  const peer = peerIdText(subject)
  const need = requiredAccess(c.get('network'), right, room)
  const access = await decideAccess(c, peer, token, need)
  if (access instanceof Denial) {
    return access
  }

  c.set('userId', access.userId)

  // A lease may last longer than usual if the token is valid for longer. That does not apply if
  // there is a hook, because a hook may change its answer at any time.
  const hasHook = c.get('authorize') !== undefined
  const expiresAtMs = access.expiresAt?.getTime() ?? 0
  const validForMs = hasHook ? 0 : expiresAtMs - Date.now()
  const lifetimeMs = leaseLifetimeMs(validForMs, c.get('settings').ACCESS_LEASE_MS)

  return createLease(peer, access, lifetimeMs, need)
}

/**
 * Authorizes a request on a closed edge. Resolves to the user's access if that access covers
 * `need`, or to a denial if it does not.
 */
export async function decideAccess(
  c: EdgeContext,
  peer: string,
  token: string | undefined,
  need: AccessNeed,
): Promise<Access | Denial> {
  // The application's server in this Worker passes its access directly, and needs no token.
  const localAccess = getLocalAccess(c.req.raw)
  if (localAccess !== undefined) {
    c.set('access', localAccess)
    return localAccess
  }

  // First the token is verified, unless an earlier decision about this request has done so.
  let tokenAccess: Access | Denial | undefined
  if (needsToken(c)) {
    tokenAccess = c.get('tokenAccess') ?? (await verifyToken(token, c.get('settings')))
  }

  if (tokenAccess instanceof Denial) {
    return tokenAccess
  }

  c.set('tokenAccess', tokenAccess)

  // Then the hook, if there is one, has the last word.
  const authorize = c.get('authorize')
  const { network, room, document } = need
  const question = { peer, network, room, document, token, access: tokenAccess, request: c.req.raw }
  const decision = authorize === undefined ? tokenAccess : await authorize(question)
  if (!decision) {
    return new Denial('the application refused this user')
  }

  const problem = accessProblem(decision)
  if (problem !== undefined) {
    return new Denial(`authorize(): ${problem}`)
  }

  const access = applyDecision(tokenAccess, decision)
  if (c.get('settings').TOKENS_REVOKED.has(access.userId)) {
    return new Denial('the user was revoked')
  }

  c.set('access', access)

  const reason = findDenial(access, need, Date.now())
  return reason === undefined ? access : new Denial(reason)
}

/**
 * A field that the hook leaves undefined keeps the token's value. Overwriting it would widen the
 * user's access, because a missing list allows everything.
 */
function applyDecision(tokenAccess: Access | undefined, decision: Access): Access {
  const defined = Object.entries(decision).filter(([, value]) => value !== undefined)
  return { ...tokenAccess, ...Object.fromEntries(defined) }
}

/**
 * Returns what the user's access must cover for this request. Rooms with reserved names are used by
 * Waypost itself, so tokens need not list them. A name that stands for a document needs access to
 * that document. A group, which is a room in which the peers of a topic meet, needs the right
 * `join`. Any other reserved name needs `dht`.
 */
function requiredAccess(network: string, right: Right | undefined, room?: string): AccessNeed {
  const document = parseDocumentScope(room)
  if (document !== undefined || room?.startsWith(GROUP_PREFIX)) {
    return { network, document, right: 'join' }
  }

  if (room !== undefined && isReservedName(room)) {
    return { network, right: 'dht' }
  }

  return { network, room, right }
}
