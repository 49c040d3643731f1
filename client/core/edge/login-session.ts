// The login of a client that was connected with `auth`, and what its user can do with it, such as
// signing out. client/login.ts creates it.
//
// The *login handler* is the application's route that says who is logged in. Its answer for a
// logged-in user is a *grant*, which has a token and the time at which the login began. That time
// identifies the login, so a handler that leaves it out cannot end logins.

import {
  type LoginGrant,
  type LoginRequest,
  NEEDS_LOGIN_TIME,
} from '../../../protocol/core/access/login.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { NetworkUser } from '../identity/identity-name.ts'
import type { Login, NextSecrets } from '../identity/login.ts'
import { LoginGrants, loginEndedError, signedOutError } from './login-grants.ts'
import type { Auth } from './login-handler.ts'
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
  /** Supplies the tokens for the client's sockets and requests. */
  readonly tokens: LoginTokens
  /** Resolves when the client has to close, with the reason. */
  readonly ended: Promise<WaypostError>
  readonly #grants: LoginGrants

  constructor({ auth, user, hasServerSecret, grant }: SessionOptions) {
    const { network, userId } = user
    this.network = network
    this.userId = userId
    this.hasServerSecret = hasServerSecret
    this.#grants = new LoginGrants(auth, { network, userId }, grant)
    this.tokens = new LoginTokens(this.#grants)
    this.ended = this.#grants.loginEnded
  }

  /** The handler's latest grant. It is undefined after an offline start. */
  get grant(): LoginGrant | undefined {
    return this.#grants.latest
  }

  /** The listener is called with each new grant. */
  addGrantListener(listener: (grant: LoginGrant) => void): void {
    this.#grants.addGrantListener(listener)
  }

  /** Resolves to a new grant. Closes the client, and rejects, if this user is not logged in. */
  request(request: LoginRequest): Promise<LoginGrant> {
    return this.#grants.request(request)
  }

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
    await this.#grants.request({ action: 'add-user', missingUserId }, this.#grants.closedSignal)
  }

  /** Rejects unless the handler can end logins. `action` describes what depends on that. */
  async assertRevocable(action: string): Promise<void> {
    const { loggedInAtMs } = this.grant ?? (await this.#grants.renew())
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
    this.#grants.beginSignOut()

    try {
      const grant = await this.#requestGrantForSignOut().catch(explainIfUnreachable)
      await removeDevice()

      // Removing the device usually ends the login too, but that request may not have arrived.
      if (grant !== undefined) {
        await this.#endLogin()
      }
    } catch (error) {
      this.#grants.cancelSignOut()
      throw error
    }
  }

  /**
   * Resolves to a new grant, or to undefined if the user is not logged in any more. Rejects if the
   * handler would be unable to end the login.
   */
  async #requestGrantForSignOut(): Promise<LoginGrant | undefined> {
    const knownLoggedInAtMs = this.grant?.loggedInAtMs
    const grant = await this.#grants.requestIfLoggedIn()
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
    const nextGrant = await this.#grants.requestIfLoggedIn()
    if (nextGrant !== undefined && nextGrant.loggedInAtMs !== grant.loggedInAtMs) {
      throw changingLoginError()
    }

    return nextGrant
  }

  /** Resolves only once the handler has confirmed that the user is no longer logged in. */
  async #endLogin(): Promise<void> {
    await this.#grants.callHandler({ action: 'sign-out' })

    const remainingGrant = await this.#grants.requestIfLoggedIn()
    if (remainingGrant !== undefined) {
      throw changingLoginError()
    }
  }

  /** Ends all of the user's logins, and closes the client. */
  async signOutEverywhere(): Promise<void> {
    await this.assertRevocable('signing out everywhere')

    const answer = await this.#grants.callHandler({ action: 'sign-out-everywhere' })

    // The client closes whatever the answer is.
    const error = loginEndedError(answer)
    this.#grants.reportLoginEnd(error)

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
