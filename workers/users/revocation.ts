// Ends the access that a user has been granted so far. Removing a device, replacing an identity and
// the calls of the application's server all go through `revokeAccess`.

import type { EdgeContext } from '../core/feature.ts'
import { entryChanged, shardOf } from './admission.ts'

export interface Revocation {
  readonly userId: string
  /**
   * `signed-out` is a device that left by itself, and `user-revoked` is a user whom the
   * application's server no longer admits.
   */
  readonly reason:
    | 'signed-out'
    | 'signed-out-everywhere'
    | 'device-removed'
    | 'identity-replaced'
    | 'user-revoked'
  /**
   * Tokens that were issued before this time are refused from now on. It is measured by the clock
   * that issues the tokens, so that clock skew cannot refuse new ones.
   */
  readonly beforeMs: number
  /** The login of the device that was removed or signed out, if its tokens named one. */
  readonly loggedInAtMs?: number | undefined
}

declare module '../core/feature.ts' {
  interface EdgeFeature {
    /**
     * Called once the user's earlier tokens are refused. If it rejects, so does the request that
     * caused the revocation, and a retry calls it again.
     */
    onAccessRevoked?(c: EdgeContext, revocation: Revocation): Promise<void>
  }
}

/** Refuses the user's earlier tokens in the request's network, and then tells all features. */
export async function revokeAccess(c: EdgeContext, revocation: Revocation): Promise<void> {
  const { userId, beforeMs, loggedInAtMs } = revocation

  // The login ends first, or it could get a newer token in between.
  if (loggedInAtMs !== undefined) {
    await shardOf(c, userId).endLogin(userId, loggedInAtMs)
  }

  await shardOf(c, userId).revokeTokens(userId, beforeMs)
  entryChanged(c, userId)

  await Promise.all(c.get('features').map((feature) => feature.onAccessRevoked?.(c, revocation)))
}
