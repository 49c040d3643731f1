// Authorization on a closed edge. The application decides what a peer may do through a signed
// token, the `authorize` hook, or both. An edge with neither is *open*. The decision about a socket
// is recorded in a *lease*, which the client must renew before it expires.
//
// route-access.ts calls `issueLease` once it has checked the peer's *pass*, the credential that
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
import { WAITING_ROOM_PREFIX } from '../../../protocol/core/access/login.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { GROUP_PREFIX } from '../../../protocol/core/room/origin.ts'
import type { AuthorizeRequest, EdgeContext } from '../feature.ts'
import type { RequestRefusal } from '../refusal.ts'
import { Denial } from './denial.ts'
import { getLocalAccess } from './local-requests.ts'
import { verifyToken } from './token.ts'

export const ACCESS_MODES = ['open', 'token', 'hook'] as const

const REFUSED_BY_APPLICATION = 'the application refused this user'

/**
 * The error for a client that presents a token to an open edge. Together with its error code, the
 * text must fit into the 123 bytes of a socket's close reason.
 */
const UNEXPECTED_TOKEN_MESSAGE =
  "this client has a token, but the edge is open to everyone; set the edge's TOKEN_SECRET, or remove `token`"

export const UNEXPECTED_TOKEN: RequestRefusal = {
  status: 403,
  code: 'not-allowed',
  message: UNEXPECTED_TOKEN_MESSAGE, // For an HTTP response.
  detail: UNEXPECTED_TOKEN_MESSAGE, // For the close reason of a socket.
}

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
  /** The room to authorize, or a reserved name that stands for a document. */
  readonly room: string | undefined
}

/** Call this only on a closed edge. */
export async function issueLease(
  c: EdgeContext,
  { subject, token, right, room }: LeaseRequest,
): Promise<Lease | Denial> {
  const peer = peerIdText(subject)
  if (room?.startsWith(WAITING_ROOM_PREFIX) && room !== WAITING_ROOM_PREFIX + peer) {
    return new Denial('this is the waiting room of another peer')
  }

  const need = requiredAccess(c.get('network'), right, room)
  const access = await decideAccess(c, peer, token, need)
  if (access instanceof Denial) {
    return access
  }

  c.set('userId', access.userId)
  return createLease(peer, access, chooseLifetimeMs(c, access), need)
}

/**
 * A lease may last longer than usual if the token is valid for longer. That does not apply if there
 * is a hook, because a hook may change its answer at any time.
 */
function chooseLifetimeMs(c: EdgeContext, { expiresAt }: Access): number {
  const usualMs = c.get('settings').ACCESS_LEASE_MS
  if (c.get('authorize') !== undefined || expiresAt === undefined) {
    return usualMs
  }

  return leaseLifetimeMs(expiresAt.getTime() - Date.now(), usualMs)
}

/**
 * Authorizes a request on a closed edge. Resolves to the user's access if that covers `need`, or to
 * a denial if it does not. Handlers can then read the access with `c.get('access')`.
 */
export async function decideAccess(
  c: EdgeContext,
  peer: string,
  token: string | undefined,
  need: AccessNeed,
): Promise<Access | Denial> {
  // The application's server in this Worker states its own access. It is trusted, so we check
  // neither a token nor `need`.
  const serverAccess = getLocalAccess(c.req.raw)
  if (serverAccess !== undefined) {
    c.set('access', serverAccess)
    return serverAccess
  }

  const tokenAccess = needsToken(c) ? await verifyTokenOnce(c, token) : undefined
  if (tokenAccess instanceof Denial) {
    return tokenAccess
  }

  const { network, room, document } = need
  const question = { peer, network, room, document, token, access: tokenAccess, request: c.req.raw }
  const access = await applyHook(c, question)
  if (access instanceof Denial) {
    return access
  }

  if (access.userId !== undefined && c.get('settings').TOKENS_REVOKED.has(access.userId)) {
    return new Denial('the user was revoked')
  }

  // We record the access even if it falls short, because a route's `onDenied` needs the user's id.
  c.set('access', access)

  const reason = findDenial(access, need, Date.now())
  return reason === undefined ? access : new Denial(reason)
}

/** One request may need several decisions, so the token's access is kept in the context. */
async function verifyTokenOnce(
  c: EdgeContext,
  token: string | undefined,
): Promise<Access | Denial> {
  const access = c.get('tokenAccess') ?? (await verifyToken(token, c.get('settings')))
  if (!(access instanceof Denial)) {
    c.set('tokenAccess', access)
  }

  return access
}

/** The application's hook has the last word. Without a hook, the token's access stands. */
async function applyHook(c: EdgeContext, question: AuthorizeRequest): Promise<Access | Denial> {
  const tokenAccess = question.access
  const authorize = c.get('authorize')
  if (authorize === undefined) {
    return tokenAccess ?? new Denial(REFUSED_BY_APPLICATION)
  }

  const decision = await authorize(question)
  if (!decision) {
    return new Denial(REFUSED_BY_APPLICATION)
  }

  const problem = accessProblem(decision)
  if (problem !== undefined) {
    return new Denial(`authorize(): ${problem}`)
  }

  return applyDecision(tokenAccess, decision)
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
 * Waypost itself, so tokens need not list them.
 */
function requiredAccess(network: string, right: Right | undefined, room?: string): AccessNeed {
  // A name that stands for a document needs access to that document.
  const document = parseDocumentScope(room)
  if (document !== undefined) {
    return { network, document, right: 'join' }
  }

  // A group is a room in which the peers of a topic meet, and a waiting room admits only one
  // peer. Neither has to be listed in the token.
  if (room?.startsWith(GROUP_PREFIX) || room?.startsWith(WAITING_ROOM_PREFIX)) {
    return { network, right: 'join' }
  }

  if (room !== undefined && isReservedName(room)) {
    return { network, right: 'dht' }
  }

  return { network, room, right }
}
