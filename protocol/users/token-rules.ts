// Decides what a token may do in the user directory, and whether it has been revoked. The
// application's server issues a token to say which user a client is, and what that user may access.

import type { Access } from '../core/access/access.ts'
import type { Grant } from '../core/access/grant.ts'
import { TOKEN_FRESH_MS } from './limits.ts'
import { hasEnded, type Logins } from './logins.ts'

/** The rights of a token that lists none, as far as they matter here. */
const DEFAULT_RIGHTS: readonly string[] = ['join', 'mail']

/** Which of a user's tokens have been revoked. */
export interface Revocations {
  /** Tokens that were issued before this time are refused. */
  readonly tokensValidFromMs: number
  /** So are the tokens of a login that has ended. */
  readonly logins: Logins
}

export function isRevoked({ issuedAtMs, loggedInAtMs }: Grant, revocations: Revocations): boolean {
  const hasLoginEnded = loggedInAtMs !== undefined && hasEnded(revocations.logins, loggedInAtMs)
  return hasLoginEnded || issuedAtMs < revocations.tokensValidFromMs
}

/**
 * Returns true if a token is new, and was not issued before the last revocation. Only such a token
 * can add or replace an identity, or remove a device.
 */
export function isFresh(issuedAtMs: number, nowMs: number, tokensValidFromMs = 0): boolean {
  return Math.abs(nowMs - issuedAtMs) <= TOKEN_FRESH_MS && issuedAtMs >= tokensValidFromMs
}

/**
 * Replacing a user's identity cannot be undone. So unless the application says otherwise, only a
 * token without any restriction can do it.
 */
export function mayReplaceIdentity(access: Access): boolean {
  const { rooms, documents, rights, readOnly } = access

  // These three list what is allowed, so even an empty list restricts the token.
  const hasAllowList = rooms !== undefined || documents !== undefined || rights !== undefined
  const hasReadOnlyRooms = readOnly !== undefined && readOnly.length > 0

  return access.mayReplaceIdentity ?? !(hasAllowList || hasReadOnlyRooms)
}

export interface LookupRights {
  /** The token may look up a user's identity, its keys and its last device. */
  readonly mayLookUp: boolean
  /** It may also learn which user an identity belongs to. */
  readonly mayNameOwner: boolean
}

/** Mail and documents need both rights. Rooms need only the first. */
export function allowedLookups(access: Access): LookupRights {
  const { userId, rights = DEFAULT_RIGHTS, rooms, documents } = access

  // The right `join` covers rooms and documents. A token without a list of them allows all, so only
  // an empty list allows none.
  const mayJoinAsUser = userId !== undefined && rights.includes('join')
  const mayOpenDocuments = mayJoinAsUser && documents?.length !== 0
  const mayJoinRooms = mayJoinAsUser && rooms?.length !== 0

  const mayNameOwner = rights.includes('mail') || mayOpenDocuments
  return { mayLookUp: mayNameOwner || mayJoinRooms, mayNameOwner }
}
