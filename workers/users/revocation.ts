// Ends the access that a user has been granted so far. Removing a device, replacing an identity and
// the calls of the application's server all go through `revokeAccess`.
//
// A user's *identity* is the key pair that all of their devices share, so whoever steals a device
// can act as that user. A *login* is a session of the application, identified by the time at which
// it began, and it can fetch new tokens until it is ended.

import { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Refill } from '../../protocol/core/edge/budget/machine.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { LoginId } from '../../protocol/users/logins.ts'
import { getUserPayer } from '../core/budget.ts'
import { Unavailable } from '../core/errors.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getDirectoryShard, invalidateCachedUser } from './directory.ts'

type RevocationReason =
  /** One device has left by itself, or has been removed by another. */
  | {
      readonly reason: 'signed-out' | 'device-removed'
      /** That device's login, if its tokens named one. */
      readonly loginToEnd: LoginId | undefined
    }
  /** The user's logins have been ended already, and now their tokens must follow. */
  | {
      readonly reason: 'signed-out-everywhere'
      /** The id (start time) of a login that stays, because it will replace the identity. */
      readonly sparedLoginMs?: LoginId | undefined
      /** True if the application's server has decided this, and not one of the logins. */
      readonly isByServer?: boolean
    }
  | { readonly reason: 'identity-replaced' }
  /** The application's server has revoked the tokens, but lets the logins fetch new ones. */
  | { readonly reason: 'user-revoked' }

export type Revocation = RevocationReason & {
  readonly userId: string
  /**
   * Tokens that were issued before this time are refused from now on. It is measured by the clock
   * that issues the tokens, so that clock skew cannot refuse new ones.
   */
  readonly beforeMs: number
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

/** How long the caller should wait before it repeats an incomplete revocation. */
const RETRY_MS = 1_000

/**
 * Refuses the user's earlier tokens in the request's network, and tells all features. Once it has
 * resolved, the sockets of those tokens can change nothing, and they close within seconds.
 */
export async function revokeAccess(c: EdgeContext, revocation: Revocation): Promise<void> {
  const { userId, beforeMs, reason } = revocation

  // We end the login before we revoke its tokens. Otherwise it could fetch a newer token between
  // the two steps.
  if ('loginToEnd' in revocation && revocation.loginToEnd !== undefined) {
    await getDirectoryShard(c, userId).endLogin(userId, revocation.loginToEnd)
  }

  // The directory records whether someone who has lost access may still hold the identity's current
  // private key. That is not so after a sign-out, which deletes the key from the device, or after a
  // replacement, which has changed the key.
  const isKeyExposed = reason !== 'signed-out' && reason !== 'identity-replaced'
  await getDirectoryShard(c, userId).revokeTokens(userId, beforeMs, { isKeyExposed })
  invalidateCachedUser(c, userId)

  // The Durable Objects in which the user has sockets now close those whose token is revoked.
  const unreachedObjectCount = await getDirectoryShard(c, userId).recheckSockets(userId)
  await Promise.all(c.get('features').map((feature) => feature.onAccessRevoked?.(c, revocation)))

  const refill = findRefill(revocation)
  if (refill !== undefined) {
    await refillReserveAndUnban(c, userId, refill)
  }

  // Some sockets may still be open, so the caller has to repeat the request. We throw only now, so
  // that one unreachable object does not hold up the other steps.
  if (unreachedObjectCount > 0) {
    const problem = `${unreachedObjectCount} objects with the user's sockets did not answer`
    throw new Unavailable(problem, RETRY_MS)
  }
}

/**
 * Returns the refill of the user's storage budget that this revocation earns, if any. Its `cause`
 * says what has been ended: the user's `logins`, or only their `tokens`.
 */
function findRefill(revocation: Revocation): Refill | undefined {
  switch (revocation.reason) {
    case 'signed-out-everywhere': {
      const { sparedLoginMs, isByServer } = revocation
      return { cause: 'logins', sparedLoginMs, isByServer }
    }

    case 'user-revoked':
      return { cause: 'tokens' }

    // Signing out, removing a device and replacing the identity earn no refill here, because a
    // thief could repeat them. (For a removal, device-removal.ts grants one refill per token.)
    default:
      return undefined
  }
}

/**
 * Someone with a stolen device may have used up the user's storage budget, or got the identity
 * banned, which would keep the user from recovering. This refills the *reserve*, the part of that
 * budget that is kept for recovery, and calls the features' `pardon` to lift an automatic ban.
 */
export async function refillReserveAndUnban(
  c: EdgeContext,
  userId: string,
  refill: Refill,
): Promise<void> {
  const budget = new Budget(c.env, Date.now)
  const payer = await getUserPayer(c.env, userId)
  await budget.refillReserve(payer, refill)

  const entry = await getDirectoryShard(c, userId).entry(userId)
  if (entry !== undefined) {
    await Promise.all(c.get('features').map(({ pardon }) => pardon?.(c, parsePeerId(entry.id))))
  }
}
