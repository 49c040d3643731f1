// The calls with which an application's server admits its users, and ends their logins. Tokens and
// identity secrets are made here, so that IDENTITY_SECRET does not have to be in the edge's Worker.
// We report each visit to the edge, which admits it unless its login has ended.

import { accessProblem, type RoomAccess } from '../../../protocol/core/access/access.ts'
import {
  covers,
  LOGIN_ACTIONS,
  type LoginFailure,
  type LoginGrant,
  type LoginRefusal,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
  SCOPES_PER_REQUEST_MAX,
} from '../../../protocol/core/access/login.ts'
import { REVOCATION_TIMEOUT_MS } from '../../../protocol/core/access/revocation.ts'
import type { LoginClaims } from '../../../protocol/core/base/declarations.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isRoomName } from '../../../protocol/core/base/names.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'
import { KIB, MINUTE_MS, SECOND_MS } from '../../../protocol/core/base/units.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import type { Visit, VisitOutcome, VisitRefusal } from '../../../protocol/features/users/logins.ts'
import { type Access, createIdentitySecret, createToken } from '../../core/login/create-token.ts'
import {
  decideKeptRooms,
  decideScopes,
  findShortLists,
  type GivenLists,
  givenAccessProblem,
  type Lists,
  narrowSharedLists,
} from './access-lists.ts'
import { addUsers } from './add-users.ts'
import { isOutage, logProblem, type Transport } from './transport.ts'

/**
 * Who is logged in, and what that user may do. Omitting a list allows everything. A list can have
 * any length, and those of rooms can also be functions that ask your database.
 */
export interface LoginAccess extends LoginClaims, GivenLists, Pick<Access, 'rights' | 'expiresAt'> {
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

/** The secrets in the `env` of `createBackend`. */
export interface ServerSecrets {
  readonly TOKEN_SECRET?: string
  readonly IDENTITY_SECRET?: string
}

/** The calls of a `Backend` that concern logins. */
export interface LoginCalls {
  /**
   * Answers the requests of `createClient({ auth })` with a token, and with the identity secret if
   * the device needs it. The status is 401 if `access` is undefined, or if the login has ended. It
   * is 429 if one login keeps asking more than twice a second, and the page then waits.
   *
   * It is 503 while the edge is down, and 500 if the edge refuses this server, as it does if their
   * `TOKEN_SECRET` differs. The page is told the cause, which is also logged once a minute.
   *
   * @example
   * const handle = (request: Request) =>
   *   createBackend(env, { network: 'acme' }).authorize(request, { userId: user.id })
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
   * Each call also refills the user's reserve for a recovery, which has 1,500 rows by default.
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
   * Pass what you now grant as `keep`. Only the documents of the rooms that the user has lost, or
   * may now only read, then get a new key. Without it, all room keys that the user has are changed,
   * as they must be after a theft. Either way, that has happened when the call resolves.
   *
   * @example
   * await createBackend(env).revoke('ada', { keep: { rooms: ['board', 'chat/*'] } })
   */
  revoke(
    userId: string,
    options?: { readonly keep?: Partial<LoginAccess> | Access | undefined },
  ): Promise<void>
  /**
   * Ends the user's logins, tokens and sockets, and erases their devices, waiting mail, push
   * subscriptions, list of documents and entry in the directory. Make your login handler refuse the
   * user first, because a new login adds them again. If the call rejects, repeat it.
   *
   * Documents, attachments, backups and whatever is on devices are not erased. The edge also keeps
   * the user's id and peer ids, so that it can refuse their old tokens and keys.
   *
   * @example
   * await createBackend(env).eraseUser('eve')
   */
  eraseUser(userId: string): Promise<void>
}

export function loginCalls(transport: Transport, secrets: ServerSecrets): LoginCalls {
  return {
    authorize: (request, access) =>
      authorize(transport, secrets, request, access).catch(answerEdgeFailure),

    async hasLoginEnded({ userId, loggedInAt }) {
      checkUserId('hasLoginEnded', userId)
      checkLoginTime('hasLoginEnded', loggedInAt)

      const login = { userId, loggedInAtMs: loggedInAt.getTime() }
      const { hasEnded } = await transport.callRoute<{ hasEnded: boolean }>('check-login', login)
      return hasEnded
    },

    async signOutEverywhere(userId) {
      checkUserId('signOutEverywhere', userId)
      await signOutEverywhere(transport, userId, { isByServer: true })
    },

    async revoke(userId, options) {
      checkUserId('revoke', userId)

      const given = options?.keep
      const keep = given === undefined ? given : await decideKeptAccess(transport, userId, given)
      await transport.callRoute(
        'revoke',
        { userId, nowMs: Date.now(), keep },
        REVOCATION_TIMEOUT_MS,
      )
    },

    async eraseUser(userId) {
      checkUserId('eraseUser', userId)
      const erasure = { userId, ...(await waitForLoginCutoff()) }
      await transport.callRoute('erase-user', erasure, REVOCATION_TIMEOUT_MS)
    },
  }
}

// ---- ending all logins --------------------------------------------------------------------------

/** A timer can fire slightly before `Date.now()` has reached its time. */
const TIMER_MARGIN_MS = 5

/** Resolves to the times up to which the edge should end a user's logins and tokens. */
async function waitForLoginCutoff(): Promise<{ loginsUntilMs: number; nowMs: number }> {
  // Many applications date their logins in whole seconds. To tell the old logins from a new one, we
  // therefore end those before the next whole second, and wait until that has begun.
  //
  // We wait before revoking rather than after it. The calling page reconnects when its sockets are
  // revoked, and should have its new cookie before it asks the handler again.
  const nextSecondMs = (Math.floor(Date.now() / SECOND_MS) + 1) * SECOND_MS
  await sleep(nextSecondMs + TIMER_MARGIN_MS - Date.now())

  return { loginsUntilMs: nextSecondMs - 1, nowMs: Date.now() }
}

export async function signOutEverywhere(
  transport: Transport,
  userId: string,
  { isByServer }: { readonly isByServer: boolean },
): Promise<void> {
  const body = { userId, ...(await waitForLoginCutoff()), isByServer }
  const { hasEnded } = await transport.callRoute<{ hasEnded: boolean }>(
    'sign-out-everywhere',
    body,
    REVOCATION_TIMEOUT_MS,
  )

  if (!hasEnded) {
    const problem = `the tokens of '${userId}' were revoked, but the logins cannot be ended`
    throw new WaypostError('unsupported', problem, { hint: NEEDS_LOGIN_TIME })
  }
}

// ---- the login handler --------------------------------------------------------------------------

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
async function authorize(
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
  const { action, wantsSecret, missingUserId, scopes = [] } = restrictToUser(parsed.request, login)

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
  const timeoutMs = visit.wantsReplacement ? REVOCATION_TIMEOUT_MS : undefined
  const outcome = await transport.callRoute<VisitOutcome>('visit', { userId, ...visit }, timeoutMs)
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

  const tokens = await issueTokens(secrets, access, scopes, {
    network,
    issuedAt: new Date(nowMs),
    mayReplaceIdentity: outcome.mayReplace,
  })

  const grant: LoginGrant = {
    ...tokens,
    userId,
    network,
    id: outcome.id, // The peer id of the user's current identity.
    claims: access.claims,
    rights: access.rights,
    loggedInAtMs,
    issuesSecrets: secrets.IDENTITY_SECRET !== undefined,
  }

  const secretFields = wantsSecret ? await deriveIdentitySecrets(secrets, login, outcome) : {}
  return Response.json({ ...grant, ...secretFields }, { headers: NO_STORE })
}

/** Resolves to the shared token with its lists, and to the scoped tokens (access-lists.ts). */
async function issueTokens(
  { TOKEN_SECRET = '' }: ServerSecrets,
  access: Omit<LoginAccess, 'knownUsers'>,
  scopes: readonly string[],
  ownFields: Pick<Access, 'network' | 'issuedAt' | 'mayReplaceIdentity'>,
): Promise<Pick<LoginGrant, 'token' | 'rooms' | 'documents' | 'scopedTokens'>> {
  const { userId, loggedInAt, claims, rights, expiresAt } = access
  const user = { userId, loggedInAt, claims, rights, expiresAt }

  // `createToken` throws if the secret is missing or too short.
  const sign = (lists: Lists) => createToken(TOKEN_SECRET, { ...user, ...ownFields, ...lists })

  const shortLists = findShortLists(access)
  const lists = shortLists ?? narrowSharedLists(access)
  const shared = { token: await sign(lists), rooms: lists.rooms, documents: lists.documents }
  if (shortLists !== undefined) {
    return shared
  }

  const uncovered = scopes.filter((scope) => !covers(lists, scope))
  const allowed = await decideScopes(access, uncovered)
  const scopedTokens = await Promise.all(
    allowed.map(async ([scope, lists]) => [scope, await sign(lists)] as const),
  )

  return { ...shared, scopedTokens }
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

  // A page of another origin cannot read the header.
  const body = { message: 'too many requests from this login', retryAfterMs: waitMs }
  return Response.json(body, { status: 429, headers })
}

function retryHeaders(waitMs: number): Record<string, string> {
  return { ...NO_STORE, 'Retry-After': `${Math.ceil(waitMs / SECOND_MS)}` }
}

/**
 * Turns an error of `authorize` into a response if the edge is down or refuses this server. Every
 * open page keeps asking then, so throwing would flood the application's log. Any other error is a
 * mistake in the application, and is thrown again.
 */
function answerEdgeFailure(error: unknown): Response {
  if (!(error instanceof WaypostError)) {
    throw error
  }

  const { code, message, hint, retryAfterMs = OUTAGE_RETRY_MS } = error
  const isDown = isOutage(error)
  if (!isDown && code !== 'not-allowed') {
    throw error
  }

  const outageCode = code === 'quota' ? code : 'edge-unreachable'
  const failure: LoginFailure = {
    code: isDown ? outageCode : 'misconfigured',
    message: `the login handler cannot use the edge: ${message}`,
    hint,
  }
  logProblem(code, `${failure.message}. ${hint}`)

  return isDown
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

// ---- the page's request -------------------------------------------------------------------------

/** This holds the most scopes, even if their names are as long as can be. */
const REQUEST_BYTES_MAX = 24 * KIB

/** The headers of every response of the handler. */
const NO_STORE = { 'Cache-Control': 'no-store', 'X-Content-Type-Options': 'nosniff' }

type ParsedRequest =
  | { readonly kind: 'valid'; readonly request: LoginRequest }
  | { readonly kind: 'refused'; readonly response: Response }

/**
 * Accepts only a POST with JSON. A page of another origin cannot send one without the server's
 * permission (CORS), and no cache stores the response to one.
 */
async function readRequest(request: Request): Promise<ParsedRequest> {
  if (!(request instanceof Request)) {
    throw new TypeError('authorize: pass a standard `Request`, such as `c.req.raw` in hono')
  }

  if (request.method !== 'POST') {
    return refuse({ status: 405, headers: { ...NO_STORE, Allow: 'POST' } })
  }

  const isJson = /^application\/json\s*(;|$)/i.test(request.headers.get('Content-Type') ?? '')
  if (!isJson) {
    return refuse({ status: 415, headers: NO_STORE })
  }

  const body = await readStream(request.body, REQUEST_BYTES_MAX)
  const parsed = body && parseRequest(new TextDecoder().decode(body))
  return parsed ? { kind: 'valid', request: parsed } : refuse({ status: 400, headers: NO_STORE })
}

function parseRequest(text: string): LoginRequest | undefined {
  try {
    const {
      action,
      userId,
      network,
      wantsSecret,
      missingUserId = '',
      scopes = [],
    } = JSON.parse(text)
    const hasValidUser = [userId, network].every(
      (name) => name === undefined || typeof name === 'string',
    )
    if (!LOGIN_ACTIONS.includes(action) || !hasValidUser || typeof missingUserId !== 'string') {
      return undefined
    }

    const request = { action, userId, network, wantsSecret: wantsSecret === true, missingUserId }
    return isScopeList(scopes) ? { ...request, scopes } : undefined
  } catch {
    return undefined // The body is not a JSON object. The caller answers with status 400.
  }
}

/** The application's functions get these names, so we check them first. */
function isScopeList(scopes: unknown): scopes is string[] {
  const isScope = (scope: unknown) => typeof scope === 'string' && isRoomName(scope)
  return Array.isArray(scopes) && scopes.length <= SCOPES_PER_REQUEST_MAX && scopes.every(isScope)
}

function refuse(init: ResponseInit): ParsedRequest {
  const problem = 'This route answers only `createClient({ auth })`.'
  return { kind: 'refused', response: new Response(problem, init) }
}

// ---- the application's arguments ----------------------------------------------------------------

/** How far the clock that dates logins may be ahead of ours. */
const CLOCK_SKEW_MS = MINUTE_MS

/** The fields of `Access` that the handler sets by itself. */
const RESERVED_FIELDS = ['issuedAt', 'mayReplaceIdentity']

function checkLoginAccess(access: LoginAccess): void {
  const problem = givenAccessProblem(access)
  if (problem !== undefined) {
    throw new TypeError(`authorize: ${problem}`)
  }

  if ('network' in access) {
    throw new TypeError('authorize: name the network in `createBackend(env, { network })`')
  }

  const reservedField = RESERVED_FIELDS.find((name) => name in access)
  if (reservedField !== undefined) {
    throw new TypeError(
      `authorize: leave out \`${reservedField}\`, which the handler sets by itself`,
    )
  }

  checkUserId('authorize', access.userId)

  if (access.loggedInAt !== undefined) {
    checkLoginTime('authorize', access.loggedInAt)
  }
}

/**
 * Resolves to what the edge needs to know of `keep`. Long lists and functions are narrowed to the
 * rooms whose keys the user has. A key that the user fetches meanwhile is changed too.
 */
async function decideKeptAccess(
  transport: Transport,
  userId: string,
  keep: Partial<LoginAccess> | Access,
): Promise<RoomAccess> {
  // A misspelt list would restrict nothing, and so would leave the user every key.
  const problem = givenAccessProblem(keep, 'knownUsers')
  if (problem !== undefined) {
    throw new TypeError(`revoke: keep: ${problem}`)
  }

  const { rights } = keep
  const given = { rooms: keep.rooms, readOnly: keep.readOnly }
  const shortLists = findShortLists(given)
  if (shortLists !== undefined) {
    return { ...shortLists, rights }
  }

  const heldRooms = await transport.runJob('listHeldRooms', { userId })
  return { ...(await decideKeptRooms(given, heldRooms)), rights }
}

function checkKnownUsers(knownUsers: unknown, { IDENTITY_SECRET }: ServerSecrets): void {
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
