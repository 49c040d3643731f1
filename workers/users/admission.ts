// Reads the user directory, and refuses replaced identities and revoked tokens on every route of a
// closed edge.
//
// A *closed* edge requires a token, which names the user. The caller's *pass* proves its identity.
// The directory says which identity belongs to which user, and which tokens are revoked.
//
// The core calls `admitUser` for every authenticated peer. The directory is spread over Durable
// Objects called *shards*, whose answers each isolate caches briefly. After a theft, a user can
// *replace* their identity with a new one, and the directory remembers the old peer id.

import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  ENTRY_CACHE_MS,
  isRevoked,
  mayReplaceIdentity,
  SETTLING_MS,
  type UserEntry,
  type UserStanding,
} from '../../protocol/users/directory.ts'
import { directoryShard, findOwner } from '../../protocol/users/shards.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext } from '../core/feature.ts'
import type { HttpRefusal } from '../core/refusal.ts'
import { SharedLoads } from '../core/shared-loads.ts'

const ERRORS = {
  'identity-conflict': { status: 409, detail: 'this user already has another identity' },
  'identity-foreign': { status: 403, detail: 'this identity belongs to another user' },
  'identity-replaced': { status: 403, detail: 'this identity has been replaced' },
  'not-allowed': {
    status: 403,
    detail: 'replacing an identity needs a token with `mayReplaceIdentity: true`',
  },
  'device-removed': { status: 403, detail: 'this device has been removed' },
  'too-many-devices': {
    status: 409,
    detail: 'this user already has the maximum number of devices, and all are online',
  },
  'token-stale': {
    status: 403,
    detail:
      'this needs a token that was issued (`iat`) within five minutes, and after the last removal of a device',
  },
  'token-expired': {
    status: 403,
    detail: 'the token was issued before a device was removed or the identity was replaced',
  },
} as const

export type UserRefusal = keyof typeof ERRORS

export function userRefusal(code: UserRefusal): HttpRefusal {
  const { status, detail } = ERRORS[code]
  return { status, code, message: detail, detail }
}

export function getUserShard(c: EdgeContext, key: string) {
  return directoryShard(c.env, c.get('network'), key)
}

/** Returns the entry of the user whose current or replaced identity this is. */
export function findOwnerEntry(c: EdgeContext, id: PeerId): Promise<UserEntry | undefined> {
  return findOwner(c.env, c.get('network'), id)
}

/** Counts as earlier than every revocation. */
const UNKNOWN_ISSUE_TIME_MS = 0

/**
 * Returns when the caller's access was granted. An `authorize` hook that names no time vouches for
 * the user right now, while a token without `iat` may be arbitrarily old.
 */
export function issuedAtMs(c: EdgeContext): number {
  const issuedAt = c.get('access')?.issuedAt
  if (issuedAt) {
    return issuedAt.getTime()
  }

  return accessMode(c) === 'hook' ? Date.now() : UNKNOWN_ISSUE_TIME_MS
}

/** Returns the peer id that the caller's pass proves. */
export function callerId(c: EdgeContext): PeerId {
  return peerIdText(c.get('pass').subject)
}

export function callerMayReplace(c: EdgeContext): boolean {
  return mayReplaceIdentity(c.get('access') ?? {})
}

/** An entry takes up to about 8 kB, so this bounds each of the isolate's caches to 8 MB. */
const CACHED_MAX = 1_000
/** Each user's entry and revocations, by user id. */
const standingByUser = new SharedLoads<UserStanding>('the user directory', CACHED_MAX)
/** The entry that has or had each identity, by peer id. */
const entryByPeer = new SharedLoads<UserEntry | undefined>('the user directory', CACHED_MAX)

function readCached<Value>(
  c: EdgeContext,
  cache: SharedLoads<Value>,
  key: string,
  load: () => Promise<Value>,
) {
  const loadWithTime = async () => ({ atMs: Date.now(), value: await load() })
  return cache.get(`${c.get('network')}/${key}`, ENTRY_CACHE_MS, loadWithTime)
}

/**
 * Applies a change of a user's entry to this isolate at once. Other isolates follow within
 * `ENTRY_CACHE_MS`.
 */
export function invalidateCachedUser(
  c: EdgeContext,
  userId: string,
  ids: readonly PeerId[] = [],
): void {
  standingByUser.delete(`${c.get('network')}/${userId}`)
  for (const id of ids) {
    entryByPeer.delete(`${c.get('network')}/${id}`)
  }
}

/** Refuses a caller whose identity is not that of its user, or whose token has been revoked. */
export async function admitUser(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<HttpRefusal | undefined> {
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

  let standing: UserStanding | undefined
  if (userId !== undefined) {
    standing = await readCached(c, standingByUser, userId, () =>
      getUserShard(c, userId).standing(userId),
    )
  }

  // Find the user who has or had the caller's identity. That is usually the token's user, whose
  // entry we already have, so the second lookup is rarely needed.
  let owner = standing?.entry
  if (owner?.id !== id) {
    owner = await readCached(c, entryByPeer, id, () => findOwnerEntry(c, id))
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
