// What an application's server says about a logged-in user, and the checks of those arguments. A
// *login* is a session of the application, identified by the time at which it began.

import { accessProblem } from '../../protocol/core/access/access.ts'
import type { LoginClaims } from '../../protocol/core/base/declarations.ts'
import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import type { Access } from '../create-token.ts'

/** Who is logged in, and what that user may do. Omitting a list allows everything. */
export interface LoginAccess
  extends LoginClaims,
    Pick<Access, 'rooms' | 'documents' | 'readOnly' | 'rights' | 'expiresAt'> {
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

/** How far the clock that dates logins may be ahead of ours. */
const CLOCK_SKEW_MS = MINUTE_MS

/** The fields of `Access` that the handler sets by itself. */
const RESERVED_FIELDS = ['issuedAt', 'mayReplaceIdentity']

export function checkLoginAccess(access: LoginAccess): void {
  const problem = accessProblem(access)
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

export function checkKnownUsers(knownUsers: unknown, { IDENTITY_SECRET }: ServerSecrets): void {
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

export function checkUserId(caller: string, userId: string): void {
  if (typeof userId !== 'string' || userId === '') {
    throw new TypeError(`${caller}: userId must be a string that is not empty`)
  }
}

/**
 * Throws unless this is a valid date that is not in the future. A login with a future date would
 * survive signing out everywhere.
 */
export function checkLoginTime(caller: string, loggedInAt: Date): void {
  const timeMs = loggedInAt instanceof Date ? loggedInAt.getTime() : Number.NaN
  const isPlausible = timeMs > 0 && timeMs <= Date.now() + CLOCK_SKEW_MS
  if (!isPlausible) {
    throw new TypeError(`${caller}: loggedInAt must be the Date at which the user logged in`)
  }
}
