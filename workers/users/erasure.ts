// Erases a user for the application's server.
//
// The directory keeps the user's id, the peer ids of their identities, and the times up to which
// their logins and tokens have ended. Without those, an old token or key would work again.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getDirectoryShard, invalidateCachedUser } from './directory.ts'
import { revokeAccess } from './revocation.ts'

declare module '../core/feature.ts' {
  interface EdgeFeature {
    /** Erases what the feature stores for one identity of a user. It must be safe to repeat. */
    eraseIdentity?(c: EdgeContext, id: PeerId): Promise<void>
  }
}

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
