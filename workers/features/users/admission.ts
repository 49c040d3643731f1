// Decides who a request's caller is, and refuses replaced identities and revoked tokens. The core
// calls `admitUser` for every peer that has proved its identity with a pass. The caller's `access`
// comes from its token, or from the application's `authorize` hook.

import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  isRevoked,
  mayReplaceIdentity,
  type UserEntry,
} from '../../../protocol/features/users/directory.ts'
import { RESERVE_AFTER_REPLACEMENT_MS } from '../../../protocol/features/users/limits.ts'
import { accessMode } from '../../core/access/authorization.ts'
import type { EdgeContext } from '../../core/feature.ts'
import type { RequestRefusal } from '../../core/refusal.ts'
import {
  cachedOwnerEntry,
  cachedUserState,
  currentUserState,
  excuseWait,
  getDirectoryShard,
  invalidateCachedUser,
} from './directory.ts'

/**
 * Resolves to a refusal, or to undefined if the caller is admitted. For an admitted user, it leaves
 * two values in the context: `tokenInfo`, with which a socket is checked against later revocations,
 * and `mayUseReserve`, which `getPayer` reads.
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
  const tokenInfo = { userId, issuedAtMs: issuedAtMs(c), loggedInAtMs: loggedInAt?.getTime() }
  if (isRevoked(tokenInfo, revocations)) {
    return userRefusal('token-expired')
  }

  c.set('tokenInfo', { ...tokenInfo, isEnrolled: entry?.id === callerId })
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
  excuseWait(c)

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
 * Whoever stole the old identity may have used up the user's allowance. The new one must still
 * be able to set itself up, so for a short time it may use a reserve.
 */
function mayUseReserve(entry: UserEntry | undefined): boolean {
  const replacedAtMs = entry?.replacedAtMs
  return replacedAtMs !== undefined && Date.now() < replacedAtMs + RESERVE_AFTER_REPLACEMENT_MS
}

// ---- the caller ---------------------------------------------------------------------------------

/** The caller needs a pass and, on an edge with access control, a token with any right. */
export const AUTHENTICATED = {}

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

// ---- refusals -----------------------------------------------------------------------------------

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

export function isUserRefusal(result: object | UserRefusal): result is UserRefusal {
  return typeof result === 'string'
}

export function userRefusal(code: UserRefusal): RequestRefusal {
  const { status, detail } = ERRORS[code]
  return { status, code, message: detail, detail }
}
