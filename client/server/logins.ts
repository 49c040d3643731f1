// Implements the *login handler*, which answers a page's requests for a token, and the calls with
// which an application's server ends logins. The edge stores which logins have ended. Tokens and
// identity secrets are made here, so that IDENTITY_SECRET does not have to be in the edge's Worker.
//
// A *login* is a session of the application, identified by the time at which it began. A *visit* is
// one request of a page to the handler. We report each visit to the edge, which admits it unless
// its login has ended.

import { accessProblem } from '../../protocol/core/access/access.ts'
import {
  type LoginGrant,
  type LoginRefusal,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
} from '../../protocol/core/access/login.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { MINUTE_MS, SECOND_MS } from '../../protocol/core/base/units.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'
import type { Visit, VisitOutcome, VisitRefusal } from '../../protocol/users/logins.ts'
import { type Access, createIdentitySecret, createToken } from '../create-token.ts'
import { NO_STORE, readRequest } from './login-request.ts'
import { addUsers } from './member-calls.ts'
import type { Transport } from './transport.ts'

/** Who is logged in, and what that user may do. Omitting a list allows everything. */
export interface LoginAccess
  extends Pick<Access, 'claims' | 'rooms' | 'documents' | 'readOnly' | 'rights' | 'expiresAt'> {
  /** The user's id in your application. It must never be given to another person. */
  readonly userId: string
  /**
   * When the user logged in. It identifies the login, so it must not change when you extend the
   * session. Without it no login can be ended, and the calls that need to do so reject.
   */
  readonly loggedInAt?: Date | undefined
  /**
   * The users whom this one can write to and share with even before their first login: a list of
   * ids, or a function that checks one. It needs IDENTITY_SECRET. Default: nobody.
   */
  readonly knownUsers?: readonly string[] | ((userId: string) => boolean | Promise<boolean>)
}

/** The calls of a `Backend` that concern logins. */
export interface LoginCalls {
  /**
   * Answers the requests of `connect(edge, { auth })` with a token, and with the identity secret if
   * the device needs it. The status is 401 if `access` is undefined, or if the login has ended. It
   * is 429 if one login keeps asking more than twice a second.
   *
   * @example
   * const handle = (request: Request) =>
   *   createBackend(env).authorize(request, { userId: user.id, rooms: ['acme/*'] })
   */
  authorize(request: Request, access: LoginAccess | null | undefined): Promise<Response>
  /**
   * Resolves to true if the user has signed out of this login, removed its device, or signed out
   * everywhere. Call it where your other routes check the session.
   *
   * @example
   * const isValid = async (login: { userId: string; loggedInAt: Date }) =>
   *   !(await createBackend(env).hasLoginEnded(login))
   */
  hasLoginEnded(login: { readonly userId: string; readonly loggedInAt: Date }): Promise<boolean>
  /**
   * Ends all logins that the user has now, with their tokens and sockets. Call it after a change of
   * password, for example. It takes up to a second, so that a login that you begin afterwards is
   * later even if its `loggedInAt` has only whole seconds.
   *
   * Each call also lets the user write 1,500 rows for a recovery, even if all budgets are used up.
   * So limit how often a user can make your server call it.
   *
   * @throws {WaypostError} `unsupported` if you do not pass `loggedInAt` to `authorize`.
   * @example
   * await createBackend(env).signOutEverywhere('ada')
   */
  signOutEverywhere(userId: string): Promise<void>
  /**
   * Ends the user's tokens and sockets. Pages that are still logged in get a new token by
   * themselves, so call it after you have changed what `authorize` grants this user.
   *
   * @example
   * await createBackend(env).revoke('ada')
   */
  revoke(userId: string): Promise<void>
}

/** The secrets in the `env` of `createBackend`. */
interface Secrets {
  readonly TOKEN_SECRET?: string
  readonly IDENTITY_SECRET?: string
}

/** How far the clock that dates logins may be ahead of ours. */
const CLOCK_SKEW_MS = MINUTE_MS

/** A timer can fire slightly before `Date.now()` has reached its time. */
const TIMER_MARGIN_MS = 5

/** The fields of `Access` that the handler sets by itself. */
const OWN_FIELDS = ['networks', 'issuedAt', 'mayReplaceIdentity']

/** How often one login may ask the handler in this process. A page load asks once. */
const LOGIN_RATE = { perSecond: 2, burst: 60 }
const LIMITED_LOGINS_MAX = 10_000
/**
 * The lower rate limit for requests to replace the identity. Each one revokes the user's other
 * logins again, in case the previous attempt was interrupted.
 */
const REPLACEMENT_RATE = { perSecond: 1 / 60, burst: 5 }
const requestsByLogin = /* @__PURE__ */ new BucketTable(LIMITED_LOGINS_MAX)

export function loginCalls(transport: Transport, secrets: Secrets): LoginCalls {
  return {
    authorize: (request, access) => authorize(transport, secrets, request, access),

    async hasLoginEnded({ userId, loggedInAt }) {
      checkUserId('hasLoginEnded', userId)
      checkLoginTime('hasLoginEnded', loggedInAt)

      const login = { userId, loggedInAtMs: loggedInAt.getTime() }
      const { hasEnded } = await transport.call<{ hasEnded: boolean }>('check-login', login)
      return hasEnded
    },

    async signOutEverywhere(userId) {
      checkUserId('signOutEverywhere', userId)
      await signOutEverywhere(transport, userId, { isByServer: true })
    },

    async revoke(userId) {
      checkUserId('revoke', userId)
      await transport.call('revoke', { userId, nowMs: Date.now() })
    },
  }
}

async function authorize(
  transport: Transport,
  secrets: Secrets,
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

  const { request } = parsed
  const { knownUsers, ...access } = loginAccess
  checkAccess(access)
  checkKnownUsers(knownUsers, secrets)

  // The page names the user for whom it was opened. If someone else has logged in since, the page
  // must not act on that login, for example by ending it. So we treat its request as a plain
  // `connect`.
  const { userId } = access
  const isSameUser = (request.userId ?? userId) === userId
  const { action, wantsSecret }: LoginRequest = isSameUser ? request : { action: 'connect' }

  const loggedInAtMs = access.loggedInAt?.getTime()
  const visit: Visit = { loggedInAtMs, wantsReplacement: action === 'replace', nowMs }

  // A login can be ended only if the application says when it began.
  const endsLogins = action !== 'connect' && action !== 'add-user'
  if (endsLogins && loggedInAtMs === undefined) {
    return refuseLogin('untracked')
  }

  // Each action has its own rate limit. A thief with the same cookie thus cannot prevent signing
  // out by flooding us with other requests.
  const bucket = JSON.stringify([transport.network, userId, loggedInAtMs, action])
  const rate = action === 'replace' ? REPLACEMENT_RATE : LOGIN_RATE
  const waitMs = requestsByLogin.takeOrWaitMs(bucket, rate, nowMs)
  if (waitMs > 0) {
    return tooManyRequests(waitMs)
  }

  const outcome = await transport.call<VisitOutcome>('visit', { userId, ...visit })
  if (outcome.kind === 'refused') {
    return refuseLogin(outcome.reason)
  }

  if (action === 'sign-out') {
    await transport.call('sign-out', { userId, loggedInAtMs, nowMs })
    return noContent()
  }

  if (action === 'sign-out-everywhere') {
    await signOutEverywhere(transport, userId, { isByServer: false })
    return noContent()
  }

  // The page wants to reach a user who has never logged in. If it may, we publish that user's keys.
  const { missingUserId = '' } = request
  if (action === 'add-user' && (await isKnownUser(knownUsers, missingUserId))) {
    await addUsers({ transport, identitySecret: secrets.IDENTITY_SECRET }, [missingUserId])
  }

  const token = await createToken(secrets.TOKEN_SECRET ?? '', {
    ...access,
    networks: [transport.network],
    issuedAt: new Date(nowMs),
    mayReplaceIdentity: outcome.mayReplace,
  })

  const grant: LoginGrant = {
    userId,
    token,
    id: outcome.id,
    rooms: access.rooms,
    documents: access.documents,
    loggedInAtMs,
    issuesSecrets: secrets.IDENTITY_SECRET !== undefined,
  }

  const secretFields = wantsSecret ? await deriveIdentitySecrets(secrets, userId, outcome) : {}
  return Response.json({ ...grant, ...secretFields }, { headers: NO_STORE })
}

function noContent(): Response {
  return new Response(null, { status: 204, headers: NO_STORE })
}

function tooManyRequests(waitMs: number): Response {
  const headers = { ...NO_STORE, 'Retry-After': `${Math.ceil(waitMs / SECOND_MS)}` }
  return Response.json({ message: 'too many requests from this login' }, { status: 429, headers })
}

/**
 * Asks `knownUsers` about a user id. The id comes from a page and is untrusted, so we validate it
 * before the application's function sees it.
 */
async function isKnownUser(knownUsers: LoginAccess['knownUsers'], userId: string) {
  if (knownUsers === undefined || userId === '' || accessProblem({ userId }) !== undefined) {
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

async function deriveIdentitySecrets(
  { IDENTITY_SECRET }: Secrets,
  userId: string,
  { version, abandonedVersions }: Extract<VisitOutcome, { kind: 'admitted' }>,
): Promise<Pick<LoginGrant, 'secret' | 'abandonedSecrets'>> {
  if (IDENTITY_SECRET === undefined) {
    return {}
  }

  const deriveSecret = (version: number) =>
    createIdentitySecret(IDENTITY_SECRET, { userId, version })
  return {
    secret: await deriveSecret(version),
    abandonedSecrets: await Promise.all(abandonedVersions.map(deriveSecret)),
  }
}

async function signOutEverywhere(
  transport: Transport,
  userId: string,
  { isByServer }: { readonly isByServer: boolean },
): Promise<void> {
  // Many applications date their logins in whole seconds. To tell the old logins from a new one, we
  // therefore end those before the next whole second, and wait until that has begun.
  //
  // We wait before revoking rather than after it. The calling page reconnects when its sockets are
  // revoked, and should have its new cookie before it asks the handler again.
  const nextSecondMs = (Math.floor(Date.now() / SECOND_MS) + 1) * SECOND_MS
  await sleep(nextSecondMs + TIMER_MARGIN_MS - Date.now())

  const body = { userId, loginsUntilMs: nextSecondMs - 1, nowMs: Date.now(), isByServer }
  const { hasEnded } = await transport.call<{ hasEnded: boolean }>('sign-out-everywhere', body)

  if (!hasEnded) {
    const problem = `the tokens of '${userId}' were revoked, but the logins cannot be ended`
    throw new WaypostError('unsupported', problem, { hint: NEEDS_LOGIN_TIME })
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

function checkAccess(access: LoginAccess): void {
  const problem = accessProblem(access)
  if (problem !== undefined) {
    throw new TypeError(`authorize: ${problem}`)
  }

  const ownField = OWN_FIELDS.find((name) => name in access)
  if (ownField !== undefined) {
    throw new TypeError(`authorize: leave out \`${ownField}\`, which the handler sets by itself`)
  }

  checkUserId('authorize', access.userId)

  if (access.loggedInAt !== undefined) {
    checkLoginTime('authorize', access.loggedInAt)
  }
}

function checkKnownUsers(knownUsers: unknown, { IDENTITY_SECRET }: Secrets): void {
  if (knownUsers === undefined) {
    return
  }

  if (!Array.isArray(knownUsers) && typeof knownUsers !== 'function') {
    throw new TypeError('authorize: knownUsers must be a list of user ids, or a function')
  }

  if (!IDENTITY_SECRET) {
    throw new TypeError("authorize: knownUsers needs IDENTITY_SECRET, to derive those users' keys")
  }
}

function checkUserId(caller: string, userId: string): void {
  if (typeof userId !== 'string' || userId === '') {
    throw new TypeError(`${caller}: userId must be a string that is not empty`)
  }
}

/**
 * Throws unless this is a valid date that is not in the future. A login with a future date would
 * survive signing out everywhere.
 */
function checkLoginTime(caller: string, loggedInAt: Date): void {
  const timeMs = loggedInAt instanceof Date ? loggedInAt.getTime() : Number.NaN
  const isPlausible = timeMs > 0 && timeMs <= Date.now() + CLOCK_SKEW_MS
  if (!isPlausible) {
    throw new TypeError(`${caller}: loggedInAt must be the Date at which the user logged in`)
  }
}
