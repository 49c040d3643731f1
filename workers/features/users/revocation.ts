// Ends the access that a user has been granted so far. Removing a device, replacing an identity,
// erasing a user and the other calls of the application's server all go through `revokeAccess`.

import type { RoomAccess } from '../../../protocol/core/access/access.ts'
import type { Refill } from '../../../protocol/core/edge/allowance/account.ts'
import { getLedger } from '../../../protocol/core/edge/allowance/payments.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { LoginId } from '../../../protocol/features/users/logins.ts'
import { directoryShard } from '../../../protocol/features/users/shards.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { getUserPayer } from '../../core/payments.ts'
import { Unavailable } from '../../core/refusal.ts'
import { allowLongCalls } from '../../routing/object-calls.ts'
import { getDirectoryShard, invalidateCachedUser } from './directory.ts'

type RevocationDetails =
  /** One device has left by itself, or has been removed by another. */
  | {
      readonly reason: 'signed-out' | 'device-removed'
      /** That device's login, if its tokens named one. */
      readonly loginToEnd: LoginId | undefined
    }
  /** The user's logins have been ended already, and now their tokens must follow. */
  | {
      readonly reason: 'signed-out-everywhere'
      /** A login that stays, because it will replace the identity. */
      readonly sparedLogin?: LoginId | undefined
      /** True if the application's server has decided this, and not one of the logins. */
      readonly isByServer?: boolean
    }
  | { readonly reason: 'identity-replaced' }
  /** The application's server has revoked the tokens, but lets the logins fetch new ones. */
  | {
      readonly reason: 'user-revoked'
      /** What the new tokens will allow, if the server has said so. */
      readonly keep?: RoomAccess | undefined
    }
  | { readonly reason: 'user-erased' }

export type Revocation = RevocationDetails & {
  readonly userId: string
  /**
   * Tokens that were issued before this time are refused from now on. It is measured by the clock
   * that issues the tokens, so that clock skew cannot refuse new ones.
   */
  readonly beforeMs: number
}

/** What the reason for a revocation implies, besides refusing the user's tokens. */
interface Consequences {
  readonly loginToEnd?: LoginId | undefined
  /** True if someone who has lost access may still hold the identity's current private key. */
  readonly isKeyExposed: boolean
  /** Set if the user's storage is refilled. Its `cause` says what has ended: logins or tokens. */
  readonly refill?: Refill
}

declare module '../../core/feature.ts' {
  interface EdgeFeature {
    /**
     * Called once the user's earlier tokens are refused. If it rejects, so does the request that
     * caused the revocation, and a retry calls it again.
     */
    onAccessRevoked?(c: EdgeContext, revocation: Revocation): Promise<void>

    /** Erases what the feature stores for one identity of a user. It must be safe to repeat. */
    eraseIdentity?(c: EdgeContext, id: PeerId): Promise<void>
  }
}

/** How long the caller should wait before it repeats an incomplete revocation. */
const RETRY_MS = 1_000

/**
 * Refuses the user's earlier tokens in the request's network, and tells all features. Once it has
 * resolved, the sockets of those tokens can change nothing, and they close within seconds.
 */
export async function revokeAccess(c: EdgeContext, revocation: Revocation): Promise<void> {
  const { userId, beforeMs } = revocation
  const { loginToEnd, isKeyExposed, refill } = getConsequences(revocation)

  // We end the login before we revoke its tokens. Otherwise it could fetch a newer token between
  // the two steps.
  if (loginToEnd !== undefined) {
    await getDirectoryShard(c, userId).endLogin(userId, loginToEnd)
  }

  await getDirectoryShard(c, userId).revokeTokens(userId, beforeMs, { isKeyExposed })
  invalidateCachedUser(c, userId)

  // The shard may have to wake hundreds of objects, which can outlast an ordinary call's timeout.
  const patientShard = directoryShard(allowLongCalls(c.env), c.get('network'), userId)

  // The Durable Objects in which the user has sockets now close those whose token is revoked. We
  // tell the features at the same time. Otherwise a page could return with a narrower token before
  // they know why, and its user would be charged for the change.
  const steps = [
    patientShard.recheckSockets(userId),
    ...c.get('features').map((feature) => feature.onAccessRevoked?.(c, revocation)),
  ] as const

  // A step that fails must not end the request while the others are still running.
  await Promise.allSettled(steps)
  const [unreachedObjectCount] = await Promise.all(steps)

  if (refill !== undefined) {
    await refillReserveAndUnban(c, userId, refill)
  }

  // Some sockets may still be open, so the caller has to repeat the request. We throw only now, so
  // that one unreachable object does not hold up the other steps.
  if (unreachedObjectCount > 0) {
    const problem = `${unreachedObjectCount} objects with the user's sockets did not answer`
    throw new Unavailable(`${problem}; repeat the call`, RETRY_MS)
  }
}

function getConsequences(revocation: Revocation): Consequences {
  switch (revocation.reason) {
    // Signing out deletes the key from the device. This reason and the next two earn no refill,
    // because a thief could repeat them.
    case 'signed-out':
      return { loginToEnd: revocation.loginToEnd, isKeyExposed: false }

    // devices.ts grants a refill itself, once per token.
    case 'device-removed':
      return { loginToEnd: revocation.loginToEnd, isKeyExposed: true }

    case 'identity-replaced':
      return { isKeyExposed: false }

    case 'signed-out-everywhere': {
      const { sparedLogin, isByServer } = revocation
      const refill: Refill = { cause: 'logins', sparedLoginMs: sparedLogin, isByServer }
      return { isKeyExposed: true, refill }
    }

    case 'user-revoked':
      return { isKeyExposed: true, refill: { cause: 'tokens' } }

    case 'user-erased':
      return { isKeyExposed: true }
  }
}

/**
 * A thief may have used up the user's allowance, or got the identity banned, and either would
 * keep the user from locking the thief out. So this refills the reserve, and calls the features'
 * `pardon` to lift an automatic ban.
 */
export async function refillReserveAndUnban(
  c: EdgeContext,
  userId: string,
  refill: Refill,
): Promise<void> {
  const payer = await getUserPayer(c, userId)
  await getLedger(c.env, payer).refillReserve(payer, refill)
  if (refill.cause === 'logins') {
    const isByServer = refill.isByServer === true
    await getDirectoryShard(c, userId).refillSocketRate(userId, { isByServer })
  }

  const entry = await getDirectoryShard(c, userId).entry(userId)
  if (entry !== undefined) {
    await Promise.all(c.get('features').map(({ pardon }) => pardon?.(c, parsePeerId(entry.id))))
  }
}

// ---- erasing a user -----------------------------------------------------------------------------
//
// The directory keeps the user's id, the peer ids of their identities, and the times up to which
// their logins and tokens have ended. Without those, an old token or key would work again.

interface Erasure {
  readonly userId: string
  /** Logins that began up to this time end. Both times are by the application's clock. */
  readonly loginsUntilMs: number
  /** Tokens that were issued before this time are refused. */
  readonly beforeMs: number
}

/** Each step is safe to repeat, so after a failure the caller simply starts again. */
export async function eraseUser(c: EdgeContext, erasure: Erasure): Promise<void> {
  const { userId, loginsUntilMs, beforeMs } = erasure
  const shard = getDirectoryShard(c, userId)

  // Access ends first, so that no device can put back what we delete. If the application does not
  // date its logins, none is ended here, and its own handler has to refuse the user.
  await shard.endAllLogins(userId, loginsUntilMs)
  await revokeAccess(c, { userId, reason: 'user-erased', beforeMs })

  const identities = await shard.eraseUser(userId)
  invalidateCachedUser(c, userId, identities)

  for (const id of identities) {
    await getDirectoryShard(c, id).deletePublishedKeys(id)
    await Promise.all(c.get('features').map((feature) => feature.eraseIdentity?.(c, id)))
  }
}

/** Resolves to true if the user was erased, and has not logged in since. */
export async function isErased(c: EdgeContext, userId: string): Promise<boolean> {
  const owner = await getDirectoryShard(c, userId).owner(userId)
  return owner?.isErased === true
}
