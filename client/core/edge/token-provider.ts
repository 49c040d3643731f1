// The interface through which sockets and requests get a *token*, the application's credential for
// the user. `Tokens` (tokens.ts) implements it for the option `token` of `createClient()`, and
// `LoginTokens` (login-tokens.ts) for the option `auth`.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'

/**
 * `scope` is the room or document that a token must cover, if any. A token is returned in base64url
 * with a leading dot, ready to be appended to the edge's own credential.
 */
export interface TokenProvider {
  /** Set if the application's server has said that the user's login has ended. */
  readonly loginError?: WaypostError | undefined
  /** True while the user signs out, which revokes the tokens. */
  readonly isSigningOut?: boolean
  /** Called when `loginError` changes. */
  onChange?: () => void
  /** Resolves to the latest token, and requests one only if there is none. */
  latest(scope?: string): Promise<string>
  /**
   * Resolves to a new token. A socket passes the same `socketKey` for each of its attempts. For its
   * first one, the provider may return a recent token instead.
   */
  refresh(scope?: string, socketKey?: object): Promise<string>
  /** Returns the reason why no token can be obtained at the moment, if there is one. */
  problem(scope?: string): WaypostError | undefined
  /** Forgets that the application has denied a token, because the user may have signed in since. */
  forgetDenials(): void
  close(): void
}
