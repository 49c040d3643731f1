// What the core and its features need from the login of a client that was connected with `auth`.
// client/login.ts, which implements it, is loaded only for such a client.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { IdentitySecret } from '../api.ts'

/** The secrets that the login handler has issued for a replacement. */
export interface NextSecrets {
  /** Fails if the application's server has no IDENTITY_SECRET. */
  readonly secret: IdentitySecret
  /** Unfinished replacements may have moved documents to the identities of these. */
  readonly abandoned: readonly string[]
}

export interface Login {
  /** The user whom the application's server has named. */
  readonly userId: string
  /** True if the application's server derives this user's identity, and so holds its keys. */
  readonly hasServerSecret: boolean
  /** Returns the error that the application sees when the client closes with this one. */
  explain(error: WaypostError | undefined): WaypostError | undefined
  /**
   * Asks the application's server to enrol a user who has never logged in, which it may decline.
   */
  addUser(userId: string): Promise<void>
  /** Rejects unless the application's logins can be ended. `action` describes what needs that. */
  requireRevocable(action: string): Promise<void>
  /** Rejects if `signOut` would, because the login handler cannot be reached or cannot end it. */
  assertCanSignOut(): Promise<void>
  /**
   * Ends this login. `removeDevice` runs while the login still gets tokens. Neither happens if the login
   * handler cannot be reached, or cannot end the login. Resolves only once the handler has
   * confirmed that the user is no longer logged in.
   */
  signOut(removeDevice: () => Promise<unknown>): Promise<void>
  /** Ends all of the user's logins, and closes the client. */
  signOutEverywhere(): Promise<void>
  /** Ends the user's other logins, and lets this one replace the identity. */
  beginReplacement(options: { readonly wantsSecret: boolean }): Promise<NextSecrets>
}
