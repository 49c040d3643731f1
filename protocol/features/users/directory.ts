// The entries of the user directory, the rule by which they change, and what a token may do there.
// README.md defines the terms, and docs/decisions/0012-users.md explains the design.
//
// Invariants: a user has one identity at a time, an identity belongs to one user forever, and a
// replaced identity never comes back.

import type { Access } from '../../core/access/access.ts'
import type { TokenInfo } from '../../core/access/revocation.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { PREVIOUS_IDS_MAX, TOKEN_FRESH_MS } from './limits.ts'
import { hasEnded, type Logins } from './logins.ts'

/** What every user of the network may know about a user. */
export interface UserRecord {
  readonly userId: string
  /** The user's current identity. */
  readonly id: PeerId
  /** The identities that this one has replaced, oldest first. */
  readonly previousIds: readonly PeerId[]
}

export interface UserEntry extends UserRecord {
  /**
   * Opaque data from the last replacement, in base64url. Only the user can read it from the edge.
   */
  readonly note?: string | undefined
  /**
   * Tokens that were issued before this time are refused. It is measured by the clock that issues
   * the tokens. A revocation from before the user enrolled is stored outside the entry, and the
   * edge applies the later of the two.
   */
  readonly tokensFromMs: number
  /** True once a device that has this identity's key has lost its access. */
  readonly isKeyExposed?: boolean
  /** When this identity replaced the previous one, by the edge's clock. */
  readonly replacedAtMs?: number
  /** Maps each of `previousIds` to the time at which it was replaced, by the same clock. */
  readonly retiredAtMs?: Readonly<Record<string, number>>
  /** Set if this is only what remains of an erased user, which no lookup may reveal. */
  readonly isErased?: true
}

export interface EnrolRequest {
  /** The id of the caller's device. It has the format of a peer id, but is not the identity's. */
  readonly device: PeerId
  /** The identity's signed public keys, in base64url (published-keys.ts). */
  readonly keys?: string | undefined
  /**
   * The identities that the caller wants to replace. `any` begins a new replacement. A list repeats
   * one that another edge has accepted already, and an empty list replaces nothing.
   */
  readonly replaces: 'any' | readonly PeerId[]
  /** Becomes the entry's `note`. */
  readonly note?: string | undefined
}

/** A caller who wants to enrol, and whose credentials the edge has verified. */
export interface Applicant {
  readonly userId: string
  /** The identity that the caller has proved. */
  readonly id: PeerId
  /** When the caller's token was issued, and when its login began. */
  readonly issuedAtMs: number
  readonly loggedInAtMs?: number | undefined
  /** True if the token allows replacing the user's identity. */
  readonly mayReplace: boolean
}

export type EnrolRefusal = 'identity-conflict' | 'identity-replaced' | 'token-stale' | 'not-allowed'

export function isEnrolRefusal(outcome: UserEntry | EnrolRefusal): outcome is EnrolRefusal {
  return typeof outcome === 'string'
}

/** Returns the user's entry after an enrolment, which is the same object if nothing changes. */
export function applyEnrolment(
  entry: UserEntry | undefined,
  { userId, id, issuedAtMs, mayReplace }: Applicant,
  { replaces, note }: Pick<EnrolRequest, 'replaces' | 'note'>,
  nowMs: number,
): UserEntry | EnrolRefusal {
  if (entry?.id === id) {
    return entry
  }

  if (entry?.previousIds.includes(id)) {
    return 'identity-replaced'
  }

  const wantsToReplace = (current: PeerId) => replaces === 'any' || replaces.includes(current)
  if (entry !== undefined && !wantsToReplace(entry.id)) {
    return 'identity-conflict'
  }

  if (!isFresh(issuedAtMs, nowMs, entry?.tokensFromMs)) {
    return 'token-stale'
  }

  if (entry === undefined) {
    return { userId, id, previousIds: [], note, tokensFromMs: 0 }
  }

  if (!mayReplace) {
    return 'not-allowed'
  }

  // Whoever stole the old identity may have stolen a token with it, so a replacement also revokes
  // all earlier tokens.
  const previousIds = [...entry.previousIds, entry.id].slice(-PREVIOUS_IDS_MAX)
  const retiredAtMs = Object.fromEntries(
    previousIds.map((previousId) => [previousId, entry.retiredAtMs?.[previousId] ?? nowMs]),
  )
  const times = { tokensFromMs: issuedAtMs, replacedAtMs: nowMs, retiredAtMs }

  return { userId, id, previousIds, note, ...times }
}

// ---- tokens -------------------------------------------------------------------------------------

/** The rights of a token that lists none, as far as they matter here. */
const DEFAULT_RIGHTS: readonly string[] = ['join', 'mail']

/** Which of a user's tokens have been revoked. */
export interface Revocations {
  /** Tokens that were issued before this time are refused. */
  readonly tokensValidFromMs: number
  /** So are the tokens of a login that has ended. */
  readonly logins: Logins
}

export function isRevoked(
  { issuedAtMs, loggedInAtMs }: TokenInfo,
  revocations: Revocations,
): boolean {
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
