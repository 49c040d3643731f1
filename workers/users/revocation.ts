// Ends the access that a user has been granted so far. Removing a device, replacing an identity and
// the calls of the application's server all go through `revokeAccess`.
//
// A user's *identity* is the key pair that all of their devices share, so whoever steals a device
// can act as that user. A *login* is a session of the application, identified by the time at which
// it began, and it can fetch new tokens until it is ended.

import { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Refill } from '../../protocol/core/edge/budget/machine.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { payerOfUser } from '../core/budget.ts'
import { Unavailable } from '../core/errors.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getUserShard, invalidateCachedUser } from './directory.ts'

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
  /** The login that has signed out all others, in order to replace the identity. */
  readonly sparedLoginMs?: number | undefined
  /** True if the application's server has ended the logins without being asked by one. */
  readonly isByServer?: boolean | undefined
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

const RETRY_MS = 1_000

/**
 * Refuses the user's earlier tokens in the request's network, and tells all features. Once it has
 * resolved, the sockets of those tokens can change nothing, and they close within seconds.
 */
export async function revokeAccess(c: EdgeContext, revocation: Revocation): Promise<void> {
  const { userId, beforeMs, loggedInAtMs, sparedLoginMs, isByServer, reason } = revocation

  // We end the login before we revoke its tokens. Otherwise it could fetch a newer token between
  // the two steps.
  if (loggedInAtMs !== undefined) {
    await getUserShard(c, userId).endLogin(userId, loggedInAtMs)
  }

  // The directory records whether someone who has lost access may still hold the identity's current
  // private key. That is not so after a sign-out, which deletes the key from the device, or after a
  // replacement, which has changed the key.
  const isKeyExposed = reason !== 'signed-out' && reason !== 'identity-replaced'
  await getUserShard(c, userId).revokeTokens(userId, beforeMs, { isKeyExposed })
  invalidateCachedUser(c, userId)

  const unreachedObjects = await getUserShard(c, userId).recheckSockets(userId)
  await Promise.all(c.get('features').map((feature) => feature.onAccessRevoked?.(c, revocation)))

  // Someone with a stolen device could cause the other kinds of revocation again and again, and get
  // a fresh budget each time. So only these two restore it here. After the removal of a device,
  // devices.ts decides whether to do so.
  if (reason === 'signed-out-everywhere') {
    await restoreAllowances(c, userId, { cause: 'logins', sparedLoginMs, isByServer })
  } else if (reason === 'user-revoked') {
    await restoreAllowances(c, userId, { cause: 'tokens' })
  }

  // Some sockets may still be open, so the caller has to repeat the request.
  if (unreachedObjects > 0) {
    throw new Unavailable(
      `${unreachedObjects} objects with the user's sockets did not answer`,
      RETRY_MS,
    )
  }
}

/**
 * Someone with a stolen device may have used up the user's storage budget, or got the identity
 * banned, which would keep the user from recovering. This refills the *reserve*, the part of that
 * budget that is kept for recovery, and lets the features lift an automatic ban.
 */
export async function restoreAllowances(
  c: EdgeContext,
  userId: string,
  refill: Refill,
): Promise<void> {
  const budget = new Budget(c.env, Date.now)
  const payer = await payerOfUser(c.env, userId)
  await budget.refillReserve(payer, refill)

  const entry = await getUserShard(c, userId).entry(userId)
  if (entry !== undefined) {
    await Promise.all(c.get('features').map(({ pardon }) => pardon?.(c, parsePeerId(entry.id))))
  }
}
