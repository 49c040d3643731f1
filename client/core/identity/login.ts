// What the core and its features need from the login of a client that was connected with `auth`.
// The implementation (edge/login-session.ts) is loaded only for such a client.
//
// A *login* is the user's session in the application. The *login handler* is the route on the
// application's server that says who is logged in, and issues their tokens for the edge. It can
// also issue the *secret* from which the user's identity (their keys) is derived.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { IdentitySecret } from '../api.ts'

/** What the login handler issues when a user replaces their identity with a new one. */
export interface NextSecrets {
  /** Returns the new identity's secret, or throws if the server has no IDENTITY_SECRET. */
  readonly getSecret: IdentitySecret
  /**
   * The secrets of earlier attempts to replace the identity that never finished. Such an attempt
   * may already have moved some of the user's documents to the identity that it created.
   */
  readonly abandoned: readonly string[]
}

export interface Login {
  /** The user who is logged in. */
  readonly userId: string
  /** True if the application's server derives this user's identity, and so holds its keys. */
  readonly hasServerSecret: boolean

  /**
   * Takes the error that has closed the client, and returns the one to show the application. That
   * is `signed-out` if the user has to log in or connect again, and otherwise the same error.
   */
  explain(error: WaypostError | undefined): WaypostError | undefined

  /** Asks the handler to enrol another user, who has never logged in. It may decline. */
  addUser(userId: string): Promise<void>

  /**
   * Some actions, such as replacing the identity, are safe only if the handler can end logins.
   * This rejects if it cannot, and names `action` in the error.
   */
  assertRevocable(action: string): Promise<void>

  /** Rejects if the handler is unreachable, or is unable to end this login. */
  assertCanSignOut(): Promise<void>

  /**
   * Signs out in three steps:
   * 1. Makes the same check as `assertCanSignOut`.
   * 2. Calls `removeDevice`, which can still get tokens for the edge at this point.
   * 3. Ends the login, and resolves once the handler has confirmed that.
   */
  signOut(removeDevice: () => Promise<unknown>): Promise<void>

  /** Ends all of the user's logins, and closes the client. */
  signOutEverywhere(): Promise<void>

  /** Ends the user's other logins, and lets this one replace the identity. */
  beginReplacement(options: { readonly wantsSecret: boolean }): Promise<NextSecrets>
}
