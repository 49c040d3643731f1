// The login of a client that was created with `auth`. It keeps the login handler's latest grant,
// supplies the client's tokens from it, notices when the login ends, and signs the user out.
// startup/login.ts creates it.
//
// A grant has the time at which the login began. That time identifies the login, so a handler that
// leaves it out cannot end logins.

import { matches, parseDocumentScope } from '../../../protocol/core/access/access.ts'
import {
  type LoginGrant,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
} from '../../../protocol/core/access/login.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { leaseClockMs } from '../base/clock.ts'
import type { TokenProvider } from '../edge/edge-client.ts'
import { toPassSuffix } from '../edge/tokens.ts'
import type { Login, NextSecrets } from '../identity/open-identity.ts'
import { formatUser, type NetworkUser } from './identity-name.ts'
import { callLoginHandler, checkAuth, type LoginAnswer } from './login-handler.ts'
import type { Auth } from './login-request.ts'

/**
 * For how long new sockets reuse a token. It is less than five minutes, because the edge refuses an
 * older token when it registers a device for a user.
 */
const TOKEN_REUSE_MS = 4 * MINUTE_MS

/** How many refused names we remember. Access to any further ones returns without an event. */
const REFUSED_NAMES_MAX = 1_000

interface SessionOptions {
  readonly auth: Auth
  readonly user: NetworkUser
  /** True if the application's server derives the user's keys. */
  readonly hasServerSecret: boolean
  /** Undefined if the client starts offline. */
  readonly grant: LoginGrant | undefined
}

export class LoginSession implements Login, TokenProvider {
  readonly network: string
  readonly userId: string
  readonly hasServerSecret: boolean
  /**
   * Normally the client closes when its login ends. During a sign-out it must stay open, because it
   * has yet to delete the user's data.
   */
  isSigningOut = false
  readonly #auth: Auth
  readonly #loginEnd = Promise.withResolvers<WaypostError>()
  /** Resolves when the client has to close, with the reason. */
  readonly ended = this.#loginEnd.promise
  readonly #closing = new AbortController()

  #grant: LoginGrant | undefined
  #grantedAtMs = 0
  readonly #grantListeners: ((grant: LoginGrant) => void)[] = []
  #renewal: Promise<LoginGrant> | undefined
  /** Why the last renewal failed. Cleared by the next grant. */
  #renewalError: WaypostError | undefined

  /**
   * The sockets that have asked for a token before. One that asks again may have been refused with
   * the current token, so it gets a new one.
   */
  readonly #seenSockets = new WeakSet<object>()
  /** The rooms and documents that the client has needed, and that no grant has covered since. */
  readonly #refusedNames = new Set<string>()
  #onRefusal: (() => void) | undefined

  constructor({ auth, user, hasServerSecret, grant }: SessionOptions) {
    this.network = user.network
    this.userId = user.userId
    this.hasServerSecret = hasServerSecret
    this.#auth = auth

    if (grant !== undefined) {
      this.#store(grant)
    }
  }

  // ---- grants -----------------------------------------------------------------------------------

  /** The latest grant, without its secrets. It is undefined after an offline start. */
  get grant(): LoginGrant | undefined {
    return this.#grant
  }

  /** The listener is called with each later grant. */
  addGrantListener(listener: (grant: LoginGrant) => void): void {
    this.#grantListeners.push(listener)
  }

  /** Resolves to the handler's answer as it is, and changes nothing here. */
  #callHandler(request: LoginRequest, signal?: AbortSignal): Promise<LoginAnswer> {
    const { network, userId } = this
    return callLoginHandler(this.#auth, { ...request, network, userId }, signal)
  }

  /** Resolves to a new grant. Closes the client, and rejects, if this user is not logged in. */
  async request(request: LoginRequest, signal?: AbortSignal): Promise<LoginGrant> {
    const answer = await this.#callHandler(request, signal)
    if (!this.#isOwnGrant(answer)) {
      const error = loginEndedError(answer)
      this.#reportLoginEnd(error)
      throw error
    }

    this.#store(answer)
    return answer
  }

  /** Resolves to a new grant, or to undefined if this user is not logged in. */
  async #requestIfLoggedIn(): Promise<LoginGrant | undefined> {
    const answer = await this.#callHandler({ action: 'connect' })
    if (!this.#isOwnGrant(answer)) {
      return undefined
    }

    this.#store(answer)
    return answer
  }

  /** Requests a grant with a new token. Callers that need one at the same time share a request. */
  #renew(): Promise<LoginGrant> {
    this.#renewal ??= this.#requestRenewal().finally(() => {
      this.#renewal = undefined
    })
    return this.#renewal
  }

  /** Makes the client close, unless a sign-out is going to do that. */
  #reportLoginEnd(error: WaypostError): void {
    if (!this.isSigningOut) {
      this.#loginEnd.resolve(error)
    }
  }

  async #requestRenewal(): Promise<LoginGrant> {
    try {
      return await this.request({ action: 'connect' }, this.#closing.signal)
    } catch (error) {
      // While TOKEN_SECRET is being replaced, the server and the edge briefly disagree. A client
      // that is already running must outlast that, so it treats the error as an outage.
      const cause = error as WaypostError
      this.#renewalError =
        cause.code === 'misconfigured'
          ? new WaypostError('edge-unreachable', cause.message, { cause, hint: cause.hint })
          : cause

      if (this.#renewalError.code === 'not-allowed') {
        this.#reportLoginEnd(this.#renewalError)
      }

      throw this.#renewalError
    }
  }

  /** Returns false if nobody is logged in, or if the grant is for another user or network. */
  #isOwnGrant(answer: LoginAnswer): answer is LoginGrant {
    return typeof answer !== 'string' && formatUser(answer) === formatUser(this)
  }

  /** Keeps the grant without its secrets, so that they do not stay in memory. */
  #store({ secret: _, abandonedSecrets: __, ...grant }: LoginGrant): void {
    this.#grant = grant
    this.#grantedAtMs = leaseClockMs()
    this.#renewalError = undefined

    for (const listener of this.#grantListeners) {
      listener(grant)
    }
  }

  // ---- tokens -----------------------------------------------------------------------------------
  //
  // One token covers everything that the user may do, so all sockets and requests share it. We ask
  // the handler again when the edge has refused the token, or when a new socket needs a room that
  // the grant does not list.

  get hasRefusals(): boolean {
    return this.#refusedNames.size > 0
  }

  /** The listener is called whenever even a new grant lacks a room or a document that we need. */
  setRefusalListener(listener: () => void): void {
    this.#onRefusal = listener
  }

  /** Returns true if the grant covers something that was refused before. */
  dropRefusalsCoveredBy(grant: LoginGrant): boolean {
    const coveredNames = [...this.#refusedNames].filter((name) => covers(grant, name))
    for (const name of coveredNames) {
      this.#refusedNames.delete(name)
    }

    return coveredNames.length > 0
  }

  /** Resolves to the latest token, in the form in which it is sent to the edge. */
  async latest(): Promise<string> {
    const { token } = this.#grant ?? (await this.#renew())
    return toPassSuffix(token)
  }

  /**
   * Resolves to a new token, unless this is a socket's first attempt and the latest one will do.
   */
  async refresh(roomOrDocument?: string, socketKey?: object): Promise<string> {
    const isFirstAttempt = socketKey !== undefined && !this.#seenSockets.has(socketKey)
    if (socketKey !== undefined) {
      this.#seenSockets.add(socketKey)
    }

    const mayReuseToken = isFirstAttempt && this.#isRecentAndCovers(roomOrDocument)
    if (!mayReuseToken) {
      const grant = await this.#renew()
      if (roomOrDocument !== undefined && !covers(grant, roomOrDocument)) {
        this.#recordRefusal(roomOrDocument)
      }
    }

    return this.latest()
  }

  /** Returns the reason why no token can be obtained at the moment, if there is one. */
  problem(): WaypostError | undefined {
    const isWaiting = this.#renewal !== undefined && this.#renewalError === undefined
    return isWaiting
      ? new WaypostError('edge-unreachable', 'the login handler has not answered', {
          hint: 'Check the route that `auth` names.',
        })
      : this.#renewalError
  }

  /** There is nothing to forget: once the handler has denied us a token, the client closes. */
  forgetDenials(): void {}

  close(): void {
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
  }

  #recordRefusal(name: string): void {
    if (this.#refusedNames.size < REFUSED_NAMES_MAX) {
      this.#refusedNames.add(name)
    }

    this.#onRefusal?.()
  }

  #isRecentAndCovers(name: string | undefined): boolean {
    const isRecent = leaseClockMs() - this.#grantedAtMs <= TOKEN_REUSE_MS
    return this.#grant !== undefined && isRecent && covers(this.#grant, name)
  }

  // ---- what the user can do ---------------------------------------------------------------------

  /**
   * Translates the error with which the client closes. If the user has to log in again, the
   * application gets a `signed-out` error instead.
   */
  explain(error: WaypostError | undefined): WaypostError | undefined {
    const needsNewLogin =
      error?.code === 'identity-conflict' ||
      error?.reason === 'device-removed' ||
      error?.reason === 'identity-replaced'
    return needsNewLogin ? signedOutError(error) : error
  }

  /** Asks the application's server to enrol another user, who has never logged in. */
  async addUser(missingUserId: string): Promise<void> {
    await this.request({ action: 'add-user', missingUserId }, this.#closing.signal)
  }

  /** Rejects unless the handler can end logins. `action` describes what depends on that. */
  async assertRevocable(action: string): Promise<void> {
    const { loggedInAtMs } = this.grant ?? (await this.#renew())
    if (loggedInAtMs === undefined) {
      const problem = `${action} would not hold, because this application's logins cannot be ended`
      throw new WaypostError('unsupported', problem, { hint: NEEDS_LOGIN_TIME })
    }
  }

  /** Rejects if `signOut` would, because the handler is unreachable or cannot end this login. */
  async assertCanSignOut(): Promise<void> {
    await this.#requestGrantForSignOut().catch(explainIfUnreachable)
  }

  /** Ends the login. `removeDevice` runs first, while it can still get tokens for the edge. */
  async signOut(removeDevice: () => Promise<unknown>): Promise<void> {
    this.isSigningOut = true

    try {
      const grant = await this.#requestGrantForSignOut().catch(explainIfUnreachable)
      await removeDevice()

      // Removing the device usually ends the login too, but that request may not have arrived.
      if (grant !== undefined) {
        await this.#endLogin()
      }
    } catch (error) {
      this.isSigningOut = false
      throw error
    }
  }

  /**
   * Resolves to a new grant, or to undefined if the user is not logged in any more. Rejects if the
   * handler would be unable to end the login.
   */
  async #requestGrantForSignOut(): Promise<LoginGrant | undefined> {
    const knownLoggedInAtMs = this.grant?.loggedInAtMs
    const grant = await this.#requestIfLoggedIn()
    if (grant === undefined) {
      return undefined
    }

    if (grant.loggedInAtMs === undefined) {
      const problem =
        "signing out would not hold, because this application's logins cannot be ended"
      throw new WaypostError('unsupported', problem, {
        hint: `${NEEDS_LOGIN_TIME} Or end your own session first, and then call \`signOut()\`.`,
      })
    }

    if (grant.loggedInAtMs === knownLoggedInAtMs) {
      return grant
    }

    // The login time differs from the one that we knew. Either the user has logged in again in
    // another tab, or the handler is faulty and reports a new time in every answer, so that its
    // logins cannot be ended. A second request tells the two apart.
    const nextGrant = await this.#requestIfLoggedIn()
    if (nextGrant !== undefined && nextGrant.loggedInAtMs !== grant.loggedInAtMs) {
      throw changingLoginError()
    }

    return nextGrant
  }

  /** Resolves only once the handler has confirmed that the user is no longer logged in. */
  async #endLogin(): Promise<void> {
    await this.#callHandler({ action: 'sign-out' })

    const remainingGrant = await this.#requestIfLoggedIn()
    if (remainingGrant !== undefined) {
      throw changingLoginError()
    }
  }

  /** Ends all of the user's logins, and closes the client. */
  async signOutEverywhere(): Promise<void> {
    await this.assertRevocable('signing out everywhere')

    const answer = await this.#callHandler({ action: 'sign-out-everywhere' })

    // The client closes whatever the answer is.
    const error = loginEndedError(answer)
    this.#reportLoginEnd(error)

    // Any other answer means that we were no longer logged in, so the handler has ended nothing.
    if (answer !== 'done') {
      throw error
    }
  }

  /** Ends the user's other logins, and lets this one move the user to a new identity. */
  async beginReplacement({ wantsSecret }: { wantsSecret: boolean }): Promise<NextSecrets> {
    await this.assertRevocable('replacing the identity')

    const grant = await this.request({ action: 'replace', wantsSecret })
    return { getSecret: () => requireSecret(grant), abandoned: grant.abandonedSecrets ?? [] }
  }
}

/** Returns the identity secret that the handler has issued, and throws if there is none. */
export function requireSecret({ secret }: LoginGrant): string {
  if (secret === undefined) {
    throw new WaypostError('identity-locked', 'the login handler issues no identity secrets', {
      reason: 'secret-failed',
      hint: 'Set IDENTITY_SECRET on your server, or pass a passkey or a recovery phrase as `secret`.',
    })
  }

  return secret
}

function changingLoginError(): WaypostError {
  const problem = 'could not sign out, because the login handler names a new login each time'
  return new WaypostError('unsupported', problem, {
    hint: 'Store the time of the login in your session, and pass that as `loggedInAt`.',
  })
}

function explainIfUnreachable(cause: WaypostError): never {
  if (cause.code !== 'edge-unreachable') {
    throw cause
  }

  const problem = `could not sign out, because ${cause.message}`
  throw new WaypostError(cause.code, problem, { cause, hint: cause.hint ?? 'Try again online.' })
}

function covers(grant: LoginGrant, name: string | undefined): boolean {
  const document = parseDocumentScope(name)
  if (document !== undefined) {
    return matches(grant.documents, document)
  }

  // Rooms with reserved names belong to features, and need not be listed in the grant.
  return name === undefined || isReservedName(name) || matches(grant.rooms, name)
}

export function signedOutError(cause?: WaypostError): WaypostError {
  // A conflict has no `reason` of its own, so its code tells the application what has happened.
  const reason = cause?.code === 'identity-conflict' ? cause.code : cause?.reason

  return new WaypostError('signed-out', cause?.message ?? 'nobody is logged in', {
    reason,
    ...(cause && { cause }),
    hint: 'Show your login page, and create a new client once the user has logged in.',
  })
}

/** Returns the error for an answer that shows that this user is no longer logged in. */
function loginEndedError(answer: LoginAnswer): WaypostError {
  if (typeof answer === 'string') {
    return signedOutError()
  }

  const hint = 'Create a new client.'
  return signedOutError(
    new WaypostError(
      'identity-conflict',
      'another user has logged in, or this one has moved to another network',
      { hint },
    ),
  )
}

/**
 * Asks the handler to end all logins of the user. A login that has already ended cannot end the
 * others, so its 401 does not count as success.
 */
export async function endAllLogins(auth: Auth): Promise<void> {
  checkAuth(auth)

  const answer = await callLoginHandler(auth, { action: 'sign-out-everywhere' })
  if (answer !== 'done') {
    throw signedOutError()
  }
}
