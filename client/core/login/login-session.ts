// The login of a client that was created with `auth`. It keeps the login handler's latest grant,
// notices when the login ends, and signs the user out. startup/login.ts creates it.
//
// A grant has the time at which the login began. That time identifies the login, so a handler that
// leaves it out cannot end logins.

import {
  type LoginGrant,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
} from '../../../protocol/core/access/login.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { waitOutRateLimit } from '../base/rate-limit.ts'
import type { Login, NextSecrets } from '../identity/open-identity.ts'
import { formatUser, type NetworkUser } from './identity-name.ts'
import { callLoginHandler, checkAuth, type LoginAnswer } from './login-handler.ts'
import type { Auth } from './login-request.ts'
import { LoginTokens } from './login-tokens.ts'

interface SessionOptions {
  readonly auth: Auth
  readonly user: NetworkUser
  /** True if the application's server derives the user's keys. */
  readonly hasServerSecret: boolean
  /** Undefined if the client starts offline. */
  readonly grant: LoginGrant | undefined
}

export class LoginSession implements Login {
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
  readonly #grantListeners: ((grant: LoginGrant) => void)[] = []
  readonly tokens: LoginTokens = new LoginTokens(this)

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
    const call = () => callLoginHandler(this.#auth, { ...request, network, userId }, signal)
    return waitOutRateLimit(call, signal)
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

  /** Makes the client close, unless a sign-out is going to do that. */
  #reportLoginEnd(error: WaypostError): void {
    if (!this.isSigningOut) {
      this.#loginEnd.resolve(error)
    }
  }

  /** Resolves to a grant with new tokens, for a client that is running. */
  async renew(scopes?: readonly string[]): Promise<LoginGrant> {
    try {
      return await this.request({ action: 'connect', scopes }, this.#closing.signal)
    } catch (error) {
      const cause = error as WaypostError
      if (cause.code === 'not-allowed') {
        this.#reportLoginEnd(cause)
      }

      // While TOKEN_SECRET is being replaced, the server and the edge briefly disagree. A client
      // that is already running must outlast that, so it treats the error as an outage.
      throw cause.code === 'misconfigured'
        ? new WaypostError('edge-unreachable', cause.message, { cause, hint: cause.hint })
        : cause
    }
  }

  /** Returns false if nobody is logged in, or if the grant is for another user or network. */
  #isOwnGrant(answer: LoginAnswer): answer is LoginGrant {
    return typeof answer !== 'string' && formatUser(answer) === formatUser(this)
  }

  /** Keeps the grant without its secrets, so that they do not stay in memory. */
  #store({ secret: _, abandonedSecrets: __, ...grant }: LoginGrant): void {
    this.#grant = grant
    this.tokens.store(grant)

    for (const listener of this.#grantListeners) {
      listener(grant)
    }
  }

  close(): void {
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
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
    const { loggedInAtMs } = this.grant ?? (await this.renew())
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
