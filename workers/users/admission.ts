// Refuses replaced identities and revoked tokens. The core calls `admitUser` for every
// authenticated peer on a *closed* edge, which is one that requires a token.
//
// The token names the user, and the caller's *pass* proves its identity. The user directory says
// which identity belongs to which user, and which tokens are revoked. After a theft, a user can
// *replace* their identity with a new one, and the directory remembers the old peer id.

import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { isRevoked, SETTLING_MS } from '../../protocol/users/directory.ts'
import type { EdgeContext } from '../core/feature.ts'
import type { RequestRefusal } from '../core/refusal.ts'
import { issuedAtMs } from './caller.ts'
import { cachedOwnerEntry, cachedStanding, invalidateCachedUser } from './directory.ts'
import { userRefusal } from './refusals.ts'

/** Refuses a caller whose identity is not that of its user, or whose token has been revoked. */
export async function admitUser(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<RequestRefusal | undefined> {
  const access = c.get('access')
  if (access === undefined) {
    return undefined
  }

  const { userId } = access
  const id = peerIdText(peer)

  // The cache may not show a recent revocation yet. A device that has just been removed must
  // neither delete anything nor reopen its mailbox, so those requests bypass the cache.
  const concernsOwnMailbox = c.req.param('id') === id
  const needsFreshCheck = c.req.method === 'DELETE' || concernsOwnMailbox
  if (userId !== undefined && needsFreshCheck) {
    invalidateCachedUser(c, userId)
  }

  const standing = userId === undefined ? undefined : await cachedStanding(c, userId)

  // Find the user who has or had the caller's identity. That is usually the token's user, whose
  // entry we already have, so the second lookup is rarely needed.
  let owner = standing?.entry
  if (owner?.id !== id) {
    owner = await cachedOwnerEntry(c, id)
  }

  // An entry's `id` is the user's current identity.
  if (owner !== undefined && owner.id !== id) {
    return userRefusal('identity-replaced')
  }

  if (owner !== undefined && owner.userId !== userId) {
    return userRefusal('identity-foreign')
  }

  // A guest, whose token names no user, has no tokens in the directory that could be revoked.
  if (userId === undefined || standing === undefined) {
    return undefined
  }

  const grant = { userId, issuedAtMs: issuedAtMs(c), loggedInAtMs: access.loggedInAt?.getTime() }
  if (isRevoked(grant, standing)) {
    return userRefusal('token-expired')
  }

  c.set('grant', grant)

  // Whoever stole the old identity may have used up the user's storage budget. The new one must
  // still be able to set itself up, so for a short time it may use a reserve.
  const isJustReplaced = Date.now() < (owner?.replacedAtMs ?? 0) + SETTLING_MS
  c.set('mayUseReserve', isJustReplaced)

  return undefined
}
