// Implements `backend.authorize()`, which answers a page's requests for a token. Tokens and
// identity secrets are made here, so that IDENTITY_SECRET does not have to be in the edge's Worker.
//
// A *login* is a session of the application, identified by the time at which it began. A *visit* is
// one request of a page to the handler. We report each visit to the edge, which admits it unless
// its login has ended.
//
// Each device derives the user's key pair from the *identity secret*. If a device was stolen, the
// user replaces the identity: the page gets a new version of that secret, and moves the user's
// documents to the new keys.

import { accessProblem } from '../../protocol/core/access/access.ts'
import {
  type LoginFailure,
  type LoginGrant,
  type LoginRefusal,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
} from '../../protocol/core/access/login.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { SECOND_MS } from '../../protocol/core/base/units.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'
import type { Visit, VisitOutcome, VisitRefusal } from '../../protocol/users/visits.ts'
import { createIdentitySecret, createToken } from '../create-token.ts'
import { addUsers } from './add-users.ts'
import { logProblem } from './log-problem.ts'
import {
  checkKnownUsers,
  checkLoginAccess,
  type LoginAccess,
  type ServerSecrets,
} from './login-access.ts'
import { NO_STORE, readRequest } from './login-request.ts'
import { signOutEverywhere } from './sign-out-everywhere.ts'
import type { Transport } from './transport.ts'

/** How often one login may ask the handler in this process. A page load asks once. */
const LOGIN_RATE = { perSecond: 2, burst: 60 }
const RATE_BUCKETS_MAX = 10_000
/**
 * The lower rate limit for requests to replace the identity. Each one revokes the user's other
 * logins again, in case the previous attempt was interrupted.
 */
const REPLACEMENT_RATE = { perSecond: 1 / 60, burst: 5 }
const requestsByLogin = /* @__PURE__ */ new BucketTable(RATE_BUCKETS_MAX)

/** The other two actions, `connect` and `add-user`, end no login. */
const LOGIN_ENDING_ACTIONS: readonly LoginRequest['action'][] = [
  'replace',
  'sign-out',
  'sign-out-everywhere',
]

/** The `Retry-After` during an outage, unless the edge has asked for another delay. */
const OUTAGE_RETRY_MS = 5 * SECOND_MS
const OUTAGE_CODES: readonly ErrorCode[] = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

interface Login {
  readonly network: string
  readonly userId: string
  readonly loggedInAtMs: number | undefined
}

type AdmittedVisit = Extract<VisitOutcome, { kind: 'admitted' }>

/**
 * Performs the page's action for the login that `loginAccess` describes, if there is one. The two
 * sign-out actions get an empty response. `connect`, `add-user` and `replace` get a token.
 */
export async function authorize(
  transport: Transport,
  secrets: ServerSecrets,
  httpRequest: Request,
  loginAccess: LoginAccess | null | undefined,
): Promise<Response> {
  // We take the token's date before anything is awaited. If the user is revoked during this call,
  // the token is then older than the revocation, and the edge refuses it.
  const nowMs = Date.now()

  const parsed = await readRequest(httpRequest)
  if (parsed.kind === 'refused') {
    return parsed.response
  }

  if (loginAccess === undefined || loginAccess === null) {
    return refuseLogin('ended')
  }

  const { knownUsers, ...access } = loginAccess
  checkLoginAccess(access)
  checkKnownUsers(knownUsers, secrets)

  const { network } = transport
  const { userId } = access
  const loggedInAtMs = access.loggedInAt?.getTime()
  const login: Login = { network, userId, loggedInAtMs }
  const { action, wantsSecret, missingUserId } = restrictToUser(parsed.request, login)

  // A login can be ended only if the application says when it began.
  if (LOGIN_ENDING_ACTIONS.includes(action) && loggedInAtMs === undefined) {
    return refuseLogin('untracked')
  }

  const waitMs = applyRateLimit(login, action, nowMs)
  if (waitMs > 0) {
    return tooManyRequests(waitMs)
  }

  // For `replace`, the edge ends the user's other logins here, and picks the secret's new version.
  const visit: Visit = { loggedInAtMs, wantsReplacement: action === 'replace', nowMs }
  const outcome = await transport.callRoute<VisitOutcome>('visit', { userId, ...visit })
  if (outcome.kind === 'refused') {
    return refuseLogin(outcome.reason)
  }

  if (action === 'sign-out') {
    await transport.callRoute('sign-out', { userId, loggedInAtMs, nowMs })
    return noContent()
  }

  if (action === 'sign-out-everywhere') {
    await signOutEverywhere(transport, userId, { isByServer: false })
    return noContent()
  }

  // The page wants to reach a user who has never logged in, and so has no published keys. We
  // publish them if the application allows that contact through `knownUsers`.
  if (action === 'add-user' && missingUserId && (await isKnownUser(knownUsers, missingUserId))) {
    const server = { transport, identitySecret: secrets.IDENTITY_SECRET }
    await addUsers(server, [missingUserId]).catch(ignoreIfErased)
  }

  // `createToken` throws if the secret is missing or too short.
  const token = await createToken(secrets.TOKEN_SECRET ?? '', {
    ...access,
    network,
    issuedAt: new Date(nowMs),
    mayReplaceIdentity: outcome.mayReplace,
  })

  const grant: LoginGrant = {
    userId,
    network,
    token,
    id: outcome.id, // The peer id of the user's current identity.
    claims: access.claims,
    rooms: access.rooms,
    documents: access.documents,
    rights: access.rights,
    loggedInAtMs,
    issuesSecrets: secrets.IDENTITY_SECRET !== undefined,
  }

  const secretFields = wantsSecret ? await deriveIdentitySecrets(secrets, login, outcome) : {}
  return Response.json({ ...grant, ...secretFields }, { headers: NO_STORE })
}

/**
 * The page names the user for whom it was opened. If someone else has logged in since, or the user
 * has moved to another network, the page must not act on that login, for example by ending it. So
 * its request becomes a plain `connect`.
 */
function restrictToUser(request: LoginRequest, { network, userId }: Login): LoginRequest {
  const isSameUser =
    (request.userId ?? userId) === userId && (request.network ?? network) === network
  return isSameUser ? request : { action: 'connect' }
}

/**
 * Counts a request against its rate limit. Returns 0 if it may proceed, or else the milliseconds to
 * wait. Each action has its own limit, so that someone who has stolen the session's cookie cannot
 * keep the user from signing out by making other requests.
 */
function applyRateLimit(login: Login, action: LoginRequest['action'], nowMs: number): number {
  const rate = action === 'replace' ? REPLACEMENT_RATE : LOGIN_RATE
  return requestsByLogin.takeOrWaitMs(JSON.stringify([login, action]), rate, nowMs)
}

function noContent(): Response {
  return new Response(null, { status: 204, headers: NO_STORE })
}

function tooManyRequests(waitMs: number): Response {
  const headers = retryHeaders(waitMs)
  return Response.json({ message: 'too many requests from this login' }, { status: 429, headers })
}

function retryHeaders(waitMs: number): Record<string, string> {
  return { ...NO_STORE, 'Retry-After': `${Math.ceil(waitMs / SECOND_MS)}` }
}

/**
 * Turns an error of `authorize` into a response if the edge is down or refuses this server. Every
 * open page keeps asking then, so throwing would flood the application's log. Any other error is a
 * mistake in the application, and is thrown again.
 */
export function answerEdgeFailure(error: unknown): Response {
  if (!(error instanceof WaypostError)) {
    throw error
  }

  const { code, message, hint, retryAfterMs = OUTAGE_RETRY_MS } = error
  const isOutage = OUTAGE_CODES.includes(code)
  if (!isOutage && code !== 'not-allowed') {
    throw error
  }

  const failure: LoginFailure = {
    code: isOutage ? 'edge-unreachable' : 'misconfigured',
    message: `the login handler cannot use the edge: ${message}`,
    hint,
  }
  logProblem(code, `${failure.message}. ${hint}`)

  return isOutage
    ? Response.json(failure, { status: 503, headers: retryHeaders(retryAfterMs) })
    : Response.json(failure, { status: 500, headers: NO_STORE })
}

/**
 * Asks `knownUsers` about a user id. The id comes from a page and is untrusted, so we validate it
 * before the application's function sees it.
 */
async function isKnownUser(knownUsers: LoginAccess['knownUsers'], userId: string) {
  if (knownUsers === undefined || accessProblem({ userId }) !== undefined) {
    return false
  }

  if (typeof knownUsers !== 'function') {
    return knownUsers.includes(userId)
  }

  // We insist on a boolean. A function that returns a database query's rows by mistake would
  // otherwise admit everyone, because even an empty array is truthy.
  const isKnown: unknown = await knownUsers(userId)
  if (typeof isKnown !== 'boolean') {
    throw new TypeError('authorize: knownUsers must return true or false')
  }

  return isKnown
}

/** An erased user cannot be added. The page finds that out when it repeats its lookup. */
function ignoreIfErased(error: unknown): void {
  if (!(error instanceof WaypostError && error.reason === 'user-unknown')) {
    throw error
  }
}

/**
 * Derives the secret that this login may have. It also derives those of replacements that were
 * never finished, so that the page can recover the documents that were already moved to them.
 */
async function deriveIdentitySecrets(
  { IDENTITY_SECRET }: ServerSecrets,
  { network, userId }: Login,
  { version, abandonedVersions }: AdmittedVisit,
): Promise<Pick<LoginGrant, 'secret' | 'abandonedSecrets'>> {
  if (IDENTITY_SECRET === undefined) {
    return {}
  }

  const deriveSecret = (secretVersion: number) =>
    createIdentitySecret(IDENTITY_SECRET, { network, userId, version: secretVersion })
  return {
    secret: await deriveSecret(version),
    abandonedSecrets: await Promise.all(abandonedVersions.map(deriveSecret)),
  }
}

const REFUSALS: Readonly<Record<VisitRefusal, LoginRefusal>> = {
  ended: { message: 'nobody is logged in', hint: 'Show your login page.' },
  'not-recent': {
    message: 'only a login of the last ten minutes can replace the identity',
    hint: 'Ask the user to log in again, and then repeat the call.',
  },
  untracked: { message: 'the server did not say when this login began', hint: NEEDS_LOGIN_TIME },
}

function refuseLogin(reason: VisitRefusal): Response {
  const status = reason === 'ended' ? 401 : 403
  return Response.json(REFUSALS[reason], { status, headers: NO_STORE })
}
