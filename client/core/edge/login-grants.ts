// Talks to the *login handler*, the application's route that says who is logged in, on behalf of
// one user. The handler's answer for a logged-in user is a *grant*: a token, with the rooms and
// documents that it covers. This class keeps the latest grant, and notices when the login ends.

import type { LoginGrant, LoginRequest } from '../../../protocol/core/access/login.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { leaseClockMs } from '../base/clock.ts'
import { formatUser, type NetworkUser } from '../identity/identity-name.ts'
import { type Auth, callLoginHandler, type LoginAnswer } from './login-handler.ts'

export class LoginGrants {
  readonly #loginEnd = Promise.withResolvers<WaypostError>()
  readonly #auth: Auth
  readonly #user: NetworkUser
  readonly #clientClosed = new AbortController()
  readonly #grantListeners: ((grant: LoginGrant) => void)[] = []
  #latest: LoginGrant | undefined
  #grantedAtMs = 0
  #isSigningOut = false
  #renewal: Promise<LoginGrant> | undefined
  /** Why the last renewal failed. Cleared by the next grant. */
  #renewalError: WaypostError | undefined

  constructor(auth: Auth, user: NetworkUser, firstGrant: LoginGrant | undefined) {
    this.#auth = auth
    this.#user = user

    if (firstGrant !== undefined) {
      this.#store(firstGrant)
    }
  }

  /** The latest grant, without its secrets. It is undefined after an offline start. */
  get latest(): LoginGrant | undefined {
    return this.#latest
  }

  get isSigningOut(): boolean {
    return this.#isSigningOut
  }

  /** The listener is called with each later grant. */
  addGrantListener(listener: (grant: LoginGrant) => void): void {
    this.#grantListeners.push(listener)
  }

  /** Resolves when the client has to close, with the reason. */
  get loginEnded(): Promise<WaypostError> {
    return this.#loginEnd.promise
  }

  get closedSignal(): AbortSignal {
    return this.#clientClosed.signal
  }

  /** The age of the latest grant. */
  get ageMs(): number {
    return leaseClockMs() - this.#grantedAtMs
  }

  /** Why we cannot get a new grant at the moment, if that is so. */
  get renewalProblem(): WaypostError | undefined {
    const isWaiting = this.#renewal !== undefined && this.#renewalError === undefined
    return isWaiting
      ? new WaypostError('edge-unreachable', 'the login handler has not answered', {
          hint: 'Check the route that `auth` names.',
        })
      : this.#renewalError
  }

  /** Resolves to the handler's answer as it is, and changes nothing here. */
  callHandler(request: LoginRequest, signal?: AbortSignal): Promise<LoginAnswer> {
    return callLoginHandler(this.#auth, { ...request, ...this.#user }, signal)
  }

  /** Resolves to a new grant. Closes the client, and rejects, if this user is not logged in. */
  async request(request: LoginRequest, signal?: AbortSignal): Promise<LoginGrant> {
    const answer = await this.callHandler(request, signal)
    if (!this.#isOwnGrant(answer)) {
      const error = loginEndedError(answer)
      this.reportLoginEnd(error)
      throw error
    }

    this.#store(answer)
    return answer
  }

  /** Resolves to a new grant, or to undefined if this user is not logged in. */
  async requestIfLoggedIn(): Promise<LoginGrant | undefined> {
    const answer = await this.callHandler({ action: 'connect' })
    if (!this.#isOwnGrant(answer)) {
      return undefined
    }

    this.#store(answer)
    return answer
  }

  /** Requests a grant with a new token. Callers that need one at the same time share a request. */
  renew(): Promise<LoginGrant> {
    this.#renewal ??= this.#requestRenewal().finally(() => {
      this.#renewal = undefined
    })
    return this.#renewal
  }

  /**
   * Normally the client closes when its login ends. During a sign-out it must stay open, because it
   * has yet to delete the user's data.
   */
  beginSignOut(): void {
    this.#isSigningOut = true
  }

  /** Call this if the sign-out has failed. */
  cancelSignOut(): void {
    this.#isSigningOut = false
  }

  /** Makes the client close, unless a sign-out is going to do that. */
  reportLoginEnd(error: WaypostError): void {
    if (!this.#isSigningOut) {
      this.#loginEnd.resolve(error)
    }
  }

  close(): void {
    this.#clientClosed.abort(new WaypostError('closed', 'this Waypost is closed'))
  }

  async #requestRenewal(): Promise<LoginGrant> {
    try {
      return await this.request({ action: 'connect' }, this.closedSignal)
    } catch (error) {
      // While TOKEN_SECRET is being replaced, the server and the edge briefly disagree. A client
      // that is already running must outlast that, so it treats the error as an outage.
      const cause = error as WaypostError
      this.#renewalError =
        cause.code === 'misconfigured'
          ? new WaypostError('edge-unreachable', cause.message, { cause, hint: cause.hint })
          : cause

      if (this.#renewalError.code === 'not-allowed') {
        this.reportLoginEnd(this.#renewalError)
      }

      throw this.#renewalError
    }
  }

  /** Returns false if nobody is logged in, or if the grant is for another user or network. */
  #isOwnGrant(answer: LoginAnswer): answer is LoginGrant {
    return typeof answer !== 'string' && formatUser(answer) === formatUser(this.#user)
  }

  /** Keeps the grant without its secrets, so that they do not stay in memory. */
  #store({ secret: _, abandonedSecrets: __, ...grant }: LoginGrant): void {
    this.#latest = grant
    this.#grantedAtMs = leaseClockMs()
    this.#renewalError = undefined

    for (const listener of this.#grantListeners) {
      listener(grant)
    }
  }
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
export function loginEndedError(answer: LoginAnswer): WaypostError {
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
