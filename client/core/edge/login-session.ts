// The login of a client that was connected with `auth`. It supplies the client's tokens, and closes
// the client with `signed-out` when the login ends. client/login.ts creates it.
//
// The *login handler* is the application's route that says who is logged in. Its answer for a
// logged-in user is a *grant*: a token, with the rooms and documents that it covers.
//
// That one token covers everything that the user may do, so all sockets and requests share it. We
// ask the handler again when the edge has refused the token, or when a new socket needs a room that
// the grant does not list.
//
// The interfaces `TokenProvider` and `Login` document the public methods.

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
import type { Login, NextSecrets } from '../identity/login.ts'
import { type Auth, callLoginHandler } from './login-handler.ts'
import { type TokenProvider, tokenSuffix } from './tokens.ts'

/**
 * For how long new sockets reuse a token. It is less than five minutes, because the edge refuses an
 * older token when it registers a device for a user.
 */
const TOKEN_REUSE_MS = 4 * MINUTE_MS

export function signedOutError(cause?: WaypostError): WaypostError {
  return new WaypostError('signed-out', cause?.message ?? 'nobody is logged in', {
    reason: cause?.code === 'identity-conflict' ? cause.code : cause?.reason,
    ...(cause && { cause }),
    hint: 'Show your login page, and connect again once the user has logged in.',
  })
}

interface SessionOptions {
  readonly auth: Auth
  readonly userId: string
  /** True if the application's server derives the user's keys. */
  readonly hasServerSecret: boolean
  /** Undefined if the client starts offline. */
  readonly grant: LoginGrant | undefined
}

export class LoginSession implements Login, TokenProvider {
  readonly userId: string
  readonly hasServerSecret: boolean
  /** True once `signOut` has begun, unless it has failed. */
  isSigningOut = false
  /** The handler's last grant, without its secrets. It is undefined after an offline start. */
  grant: LoginGrant | undefined
  readonly #ending = Promise.withResolvers<WaypostError>()
  /** Resolves when the client has to close, with the reason. */
  readonly ended = this.#ending.promise
  readonly #auth: Auth
  readonly #closing = new AbortController()
  /**
   * The sockets that have asked for a token before. One that asks again may have been refused with
   * the current token, so it gets a new one.
   */
  readonly #seenSockets = new WeakSet<object>()
  #grantedAtMs = 0
  #renewal: Promise<LoginGrant> | undefined
  /** Why the last request for a token failed. Cleared by the next grant. */
  #failure: WaypostError | undefined

  constructor({ auth, userId, hasServerSecret, grant }: SessionOptions) {
    this.#auth = auth
    this.userId = userId
    this.hasServerSecret = hasServerSecret

    if (grant !== undefined) {
      this.#storeGrant(grant)
    }
  }

  // ---- tokens -----------------------------------------------------------------------------------

  async cached(): Promise<string> {
    const { token } = this.grant ?? (await this.#renew())
    return tokenSuffix(token)
  }

  async fresh(room?: string, socket?: object): Promise<string> {
    const isFirstAttempt = socket !== undefined && !this.#seenSockets.has(socket)
    if (socket !== undefined) {
      this.#seenSockets.add(socket)
    }

    const mayReuseToken = isFirstAttempt && this.#canReuseToken(room)
    if (!mayReuseToken) {
      await this.#renew()
    }

    return this.cached()
  }

  problem(): WaypostError | undefined {
    const isWaiting = this.#renewal !== undefined && this.#failure === undefined
    return isWaiting
      ? new WaypostError('edge-unreachable', 'the login handler has not answered')
      : this.#failure
  }

  /** There is nothing to do: once the handler has refused us a token, the client closes. */
  forgetRefusal(): void {}

  close(): void {
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
  }

  /** True if the current token is recent enough for a new socket, and covers its room. */
  #canReuseToken(room: string | undefined): boolean {
    if (this.grant === undefined || leaseClockMs() - this.#grantedAtMs > TOKEN_REUSE_MS) {
      return false
    }

    const document = parseDocumentScope(room)
    if (document !== undefined) {
      return matches(this.grant.documents, document)
    }

    // Rooms with reserved names belong to features, and need not be listed in the grant.
    return room === undefined || isReservedName(room) || matches(this.grant.rooms, room)
  }

  /** Callers that need a new token at the same time share one request. */
  #renew(): Promise<LoginGrant> {
    this.#renewal ??= this.#requestToken().finally(() => {
      this.#renewal = undefined
    })
    return this.#renewal
  }

  async #requestToken(): Promise<LoginGrant> {
    try {
      return await this.request({ action: 'connect' }, this.#closing.signal)
    } catch (error) {
      this.#failure = error as WaypostError

      if (this.#failure.code === 'not-allowed') {
        this.#end(this.#failure)
      }

      throw error
    }
  }

  // ---- the login --------------------------------------------------------------------------------

  /** Resolves to a new grant. Closes the client, and rejects, if this user is not logged in. */
  async request(request: LoginRequest, signal?: AbortSignal): Promise<LoginGrant> {
    const answer = await callLoginHandler(this.#auth, { ...request, userId: this.userId }, signal)

    // An answer without a grant means that the login has ended, possibly through this request.
    const isGrant = answer !== 'done' && answer !== 'signed-out'
    if (isGrant && answer.userId === this.userId) {
      this.#storeGrant(answer)
      return answer
    }

    const error = signedOutError(isGrant ? otherUserError() : undefined)
    this.#end(error)
    throw error
  }

  /** Returns the error that the application sees when the client closes with this one. */
  explain(error: WaypostError | undefined): WaypostError | undefined {
    // After these errors the user has to log in, or the client to connect, again.
    const needsNewLogin =
      error?.code === 'identity-conflict' ||
      error?.reason === 'device-removed' ||
      error?.reason === 'identity-replaced'
    return needsNewLogin ? signedOutError(error) : error
  }

  async addUser(missingUserId: string): Promise<void> {
    await this.request({ action: 'add-user', missingUserId }, this.#closing.signal)
  }

  /** Rejects unless logins can be ended, which requires the handler to say when each began. */
  async requireRevocable(action: string): Promise<void> {
    const { loggedInAtMs } = this.grant ?? (await this.#renew())
    if (loggedInAtMs === undefined) {
      const problem = `${action} would not hold, because this application's logins cannot be ended`
      throw new WaypostError('unsupported', problem, { hint: NEEDS_LOGIN_TIME })
    }
  }

  /** Ends the login. `leave` runs first, while it can still get tokens. */
  async signOut(leave: () => Promise<unknown>): Promise<void> {
    // The login is about to end, which would normally make `#end` close the client. This flag
    // prevents that, because the caller must first delete the user's data.
    this.isSigningOut = true

    try {
      const isLoggedIn = await this.#checkLoginCanEnd().catch(explainIfUnreachable)
      await leave()

      if (!isLoggedIn) {
        return
      }

      // `leave` has removed this device at the edge, which usually ends the login too. That request
      // may not have arrived, so we also end the login explicitly.
      await this.request({ action: 'sign-out' }).catch(ignoreIfSignedOut)

      // Make sure that the login has really ended.
      if ((await this.#requestGrantIfLoggedIn()) !== undefined) {
        throw changingLoginError()
      }
    } catch (error) {
      this.isSigningOut = false
      throw error
    }
  }

  /** Resolves to true if the user is logged in. Rejects if we could not end that login. */
  async #checkLoginCanEnd(): Promise<boolean> {
    const knownLoggedInAtMs = this.grant?.loggedInAtMs
    const grant = await this.#requestGrantIfLoggedIn()
    if (grant === undefined) {
      return false
    }

    if (grant.loggedInAtMs === undefined) {
      const problem =
        "signing out would not hold, because this application's logins cannot be ended"
      throw new WaypostError('unsupported', problem, {
        hint: `${NEEDS_LOGIN_TIME} Or end your own session first, and then call \`signOut()\`.`,
      })
    }

    // A login is identified by the time at which it began. A handler that wrongly names a new time
    // in each answer makes it impossible to end one. A single change of the time may just be a new
    // login in another tab, so we ask once more, and blame the handler only if it changes again.
    const latest =
      grant.loggedInAtMs === knownLoggedInAtMs ? grant : await this.#requestGrantIfLoggedIn()
    if (latest !== undefined && latest.loggedInAtMs !== grant.loggedInAtMs) {
      throw changingLoginError()
    }

    return latest !== undefined
  }

  /** Resolves to undefined if this user is not logged in. */
  #requestGrantIfLoggedIn(): Promise<LoginGrant | undefined> {
    return this.request({ action: 'connect' }).catch(ignoreIfSignedOut)
  }

  async signOutEverywhere(): Promise<void> {
    await this.requireRevocable('signing out everywhere')

    // If this login has already ended, the handler answers 401 and ends no other login. So only
    // `done` counts as success.
    const request = { action: 'sign-out-everywhere', userId: this.userId } as const
    const answer = await callLoginHandler(this.#auth, request)
    if (answer !== 'done') {
      const error = signedOutError(answer === 'signed-out' ? undefined : otherUserError())
      this.#end(error)
      throw error
    }

    this.#end(signedOutError())
  }

  /** Ends the user's other logins, and lets this one move the user to a new identity. */
  async beginReplacement({ wantsSecret }: { wantsSecret: boolean }): Promise<NextSecrets> {
    await this.requireRevocable('replacing the identity')

    const grant = await this.request({ action: 'replace', wantsSecret })
    return { secret: () => requireSecret(grant), abandoned: grant.abandonedSecrets ?? [] }
  }

  /** Keeps the grant without its secrets, so that they do not stay in memory. */
  #storeGrant({ secret: _, abandonedSecrets: __, ...grant }: LoginGrant): void {
    this.grant = grant
    this.#grantedAtMs = leaseClockMs()
    this.#failure = undefined
  }

  /** Makes the client close, unless `signOut` is going to do that. */
  #end(error: WaypostError): void {
    if (!this.isSigningOut) {
      this.#ending.resolve(error)
    }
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

function otherUserError(): WaypostError {
  return new WaypostError('identity-conflict', 'another user has logged in', {
    hint: 'Connect again.',
  })
}

function changingLoginError(): WaypostError {
  const problem =
    'the user is still logged in, because the login handler names a new login each time'
  return new WaypostError('unsupported', problem, {
    hint: 'Store the time of the login in your session, and pass that as `loggedInAt`.',
  })
}

function explainIfUnreachable(cause: WaypostError): never {
  if (cause.code !== 'edge-unreachable') {
    throw cause
  }

  const problem = `the user is still logged in, because ${cause.message}`
  throw new WaypostError(cause.code, problem, { cause, hint: cause.hint ?? 'Try again online.' })
}

function ignoreIfSignedOut(error: unknown): undefined {
  if (error instanceof WaypostError && error.code === 'signed-out') {
    return undefined
  }

  throw error
}
