// Refuses replaced identities and revoked tokens. The core calls `admitUser` for every peer that
// has proved its *identity*, the key pair that all of a user's devices share.
//
// The caller's token names its user. The user directory says which identity belongs to which user,
// and which tokens are revoked. After a theft, a user can *replace* their identity with a new one,
// and the directory remembers the old peer id.

import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { UserEntry } from '../../protocol/users/directory.ts'
import { RESERVE_AFTER_REPLACEMENT_MS } from '../../protocol/users/limits.ts'
import { isRevoked } from '../../protocol/users/token-rules.ts'
import type { EdgeContext } from '../core/feature.ts'
import type { RequestRefusal } from '../core/refusal.ts'
import { issuedAtMs } from './caller.ts'
import {
  cachedOwnerEntry,
  cachedUserState,
  currentUserState,
  getDirectoryShard,
  invalidateCachedUser,
} from './directory.ts'
import { userRefusal } from './refusals.ts'

/**
 * Resolves to a refusal, or to undefined if the caller is admitted. For an admitted user, it leaves
 * two values in the context: `grant`, with which a socket can be checked against later revocations,
 * and `mayUseReserve`, which the storage budget reads.
 */
export async function admitUser(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<RequestRefusal | undefined> {
  // An edge without access control has neither tokens nor users.
  const access = c.get('access')
  if (access === undefined) {
    return undefined
  }

  const { userId, loggedInAt } = access
  const callerId = peerIdText(peer)

  // A token without a user cannot be revoked. It only must not use the identity of some user.
  if (userId === undefined) {
    return checkOwner(await cachedOwnerEntry(c, callerId), { callerId, userId })
  }

  if (mustBypassCache(c, callerId)) {
    invalidateCachedUser(c, userId)
  }

  const { state, isUnclaimed } = await lookUpCaller(c, userId, callerId)
  const { entry, ...revocations } = state

  // The identity usually belongs to the token's user or to nobody, so this lookup is rarely needed.
  let owner = entry
  if (entry?.id !== callerId) {
    owner = isUnclaimed ? undefined : await cachedOwnerEntry(c, callerId)
  }

  const refusal = checkOwner(owner, { callerId, userId })
  if (refusal !== undefined) {
    return refusal
  }

  // We report a revoked token as expired, because that makes the client fetch a new one.
  const grant = { userId, issuedAtMs: issuedAtMs(c), loggedInAtMs: loggedInAt?.getTime() }
  if (isRevoked(grant, revocations)) {
    return userRefusal('token-expired')
  }

  c.set('grant', grant)
  c.set('mayUseReserve', mayUseReserve(owner))

  return undefined
}

/**
 * An enrolment needs the user's current state, and may bring a new identity. So it asks the
 * identity's shard at the same time, instead of finding out afterwards that it has to.
 */
async function lookUpCaller(c: EdgeContext, userId: string, callerId: PeerId) {
  const isEnrolment = c.req.path.endsWith('/v1/users/me')
  if (!isEnrolment) {
    return { state: await cachedUserState(c, userId), isUnclaimed: false }
  }

  const [state, claimant] = await Promise.all([
    currentUserState(c, userId),
    getDirectoryShard(c, callerId).claimant(callerId),
  ])
  return { state, isUnclaimed: claimant === undefined }
}

/** `owner` is the entry of the user who has or had the caller's identity, if there is one. */
function checkOwner(
  owner: UserEntry | undefined,
  { callerId, userId }: { readonly callerId: PeerId; readonly userId: string | undefined },
): RequestRefusal | undefined {
  if (owner === undefined) {
    return undefined
  }

  const currentIdentity = owner.id
  if (currentIdentity !== callerId) {
    return userRefusal('identity-replaced')
  }

  return owner.userId === userId ? undefined : userRefusal('identity-foreign')
}

/**
 * The cache may not show a recent revocation yet, and a device that has just been removed must
 * neither delete anything nor reopen its mailbox. A mailbox's routes name its owner in `:id`.
 */
function mustBypassCache(c: EdgeContext, callerId: PeerId): boolean {
  const concernsOwnMailbox = c.req.param('id') === callerId
  return c.req.method === 'DELETE' || concernsOwnMailbox
}

/**
 * Whoever stole the old identity may have used up the user's storage budget. The new one must still
 * be able to set itself up, so for a short time it may use a reserve.
 */
function mayUseReserve(entry: UserEntry | undefined): boolean {
  const replacedAtMs = entry?.replacedAtMs
  return replacedAtMs !== undefined && Date.now() < replacedAtMs + RESERVE_AFTER_REPLACEMENT_MS
}
