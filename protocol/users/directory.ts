// The rules of the user directory, which maps each user id to the peer id of the user's identity,
// and back. Decision 12 explains the design.
//
// Invariants: a user has one identity at a time, an identity belongs to one user forever, and a
// replaced identity never comes back.
//
// Only a *closed* edge, which admits only callers with a token, has a directory. An *entry* is a
// user's record. To *enrol* is to create that entry or, with another identity, to replace the
// identity in it. The directory is divided among Durable Objects called *shards*.

import type { Access } from '../core/access/access.ts'
import type { Grant, GrantStatus, ObjectAddress } from '../core/access/grant.ts'
import { utf8 } from '../core/base/bytes.ts'
import * as t from '../core/base/codec.ts'
import { KIB } from '../core/base/units.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { ASSUMED_LIFETIME_DAYS } from '../core/edge/budget/limits.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { hasEnded, type LoginService, type Logins } from './logins.ts'

/**
 * A token is fresh for this long after it was issued. The margin allows for a wrong clock on the
 * application's server.
 */
export const TOKEN_FRESH_MS = 300_000
/**
 * Maximum age of a Worker's copy of an entry, and so the longest delay before it refuses a revoked
 * token or a replaced identity.
 */
export const ENTRY_CACHE_MS = 10_000
/**
 * For this long after a replacement, all of the user's writes may draw on the part of its storage
 * budget that is reserved for recovery. The new identity needs a mailbox, prekeys and a list of
 * documents.
 */
export const SETTLING_MS = 600_000
/**
 * In how many objects a user can have sockets at once. Further sockets are closed with `edge-busy`.
 * A revocation calls each object at most twice, and the Free plan allows a thousand calls.
 */
export const OBJECTS_PER_USER_MAX = 400
/** Maximum size of the note that a replacement leaves for the user's other devices. */
export const NOTE_BYTES_MAX = 4 * KIB
/**
 * How many replaced identities an entry remembers. An older one is treated like an identity that
 * never enrolled.
 */
export const PREVIOUS_IDS_MAX = 32

/**
 * The cost of writing an entry and its *reverse entry* (from the peer id back to the user), and of
 * listing both of their shards for backups.
 */
export function entryCost(bytes: number) {
  return { rows: 6, bytes: KIB + bytes, retentionDays: ASSUMED_LIFETIME_DAYS }
}

// ---- entries and tokens -------------------------------------------------------------------------

/** What every user of the network may know about a user. */
export interface UserRecord {
  readonly userId: string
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
   * the tokens.
   */
  readonly tokensFromMs: number
  /** True once a device that has this identity's key has lost its access. */
  readonly isKeyExposed?: boolean
  /** When this identity replaced the previous one, by the edge's clock. */
  readonly replacedAtMs?: number
  /** When each of `previousIds` was replaced, by the same clock. */
  readonly retiredAtMs?: Readonly<Record<string, number>>
}

/** What decides whether a user's request is admitted. */
export interface UserStanding {
  readonly entry: UserEntry | undefined
  /** A user's tokens can be revoked before it has enrolled. */
  readonly tokensFromMs: number
  readonly logins: Logins
}

/** True if the token was issued before the user's last revocation, or its login has ended. */
export function isRevoked({ issuedAtMs, loggedInAtMs }: Grant, standing: UserStanding): boolean {
  const hasLoginEnded = loggedInAtMs !== undefined && hasEnded(standing.logins, loggedInAtMs)
  return hasLoginEnded || issuedAtMs < standing.tokensFromMs
}

/** The context in which an identity signs its *sealing key*, to which others can encrypt. */
export const SEALING_KEY_CONTEXT = utf8('waypost/1 user sealing key')

/**
 * An identity's public keys, and its signature over the sealing key. Clients verify them, and the
 * edge only stores them.
 */
export const PUBLISHED_KEYS = t.record({
  signingKey: t.bytes(SIZES.signaturePublicKey),
  sealingKey: t.bytes(SIZES.kemPublicKey),
  signature: t.bytes(SIZES.signature),
})

/** The length of `PUBLISHED_KEYS` in base64url. */
export const KEYS_LENGTH = Math.ceil(
  ((SIZES.signaturePublicKey + SIZES.kemPublicKey + SIZES.signature) * 4) / 3,
)

/**
 * A replacement cannot be undone. So unless the application says otherwise, only a token without
 * any restriction can make one.
 */
export function mayReplaceIdentity(access: Access): boolean {
  const { rooms, documents, readOnly, rights } = access
  const isRestricted = Boolean(rooms || documents || rights || readOnly?.length)

  return access.mayReplaceIdentity ?? !isRestricted
}

/**
 * Says whether a token may look up a user's identity (`byUser`), and a peer's user (`byPeer`). Mail
 * and documents need both. A room needs only the first, for the members of an agreement.
 */
export function allowedLookups({ userId, rights = ['join', 'mail'], rooms, documents }: Access) {
  const isMember = userId !== undefined && rights.includes('join')

  // A token without a list allows everything, so only an empty list allows nothing.
  const mayOpenDocuments = isMember && documents?.length !== 0
  const mayJoinRooms = isMember && rooms?.length !== 0

  const byPeer = rights.includes('mail') || mayOpenDocuments
  const byUser = byPeer || mayJoinRooms

  return { byPeer, byUser }
}

// ---- enrolment ----------------------------------------------------------------------------------

export interface EnrolRequest {
  /** The identity's `PUBLISHED_KEYS` in base64url. */
  readonly keys?: string
  readonly device: PeerId
  /**
   * The identities that the caller wants to replace. A client that has made a replacement at one
   * edge passes a list in order to repeat exactly that replacement at another edge.
   */
  readonly replaces: 'any' | readonly PeerId[]
  readonly note?: string | undefined
}

/** A caller whose token and pass the edge has verified. */
export interface Applicant {
  readonly userId: string
  readonly id: PeerId
  readonly issuedAtMs: number
  readonly loggedInAtMs?: number | undefined
  readonly mayReplace: boolean
}

export type EnrolRefusal = 'identity-conflict' | 'identity-replaced' | 'token-stale' | 'not-allowed'

export function isEnrolRefusal(outcome: UserEntry | EnrolRefusal): outcome is EnrolRefusal {
  return typeof outcome === 'string'
}

/**
 * One shard of the directory. It holds the entries of some users, and the reverse entries of some
 * identities.
 */
export interface DirectoryService extends LoginService {
  entry(userId: string): UserEntry | undefined
  /**
   * Returns the user who has claimed this identity. The claim counts only if that user's entry
   * confirms it.
   */
  claimant(id: PeerId): string | undefined
  /** Records the claim unless there is one already. Returns the user whose claim stands. */
  claim(id: PeerId, userId: string, keys?: string): string
  /** Returns the identity's `PUBLISHED_KEYS` in base64url. */
  keysOf(id: PeerId): string | undefined
  /** Returns true if this identity has enrolled with a token that names no user. */
  isGuest(id: PeerId): boolean
  addGuest(id: PeerId): void
  enrol(applicant: Applicant, request: EnrolRequest): UserEntry | EnrolRefusal
  standing(userId: string): UserStanding
  revokeTokens(userId: string, beforeMs: number, options: { isKeyExposed: boolean }): void
  /** If the grant is valid, records that its user has a socket in this object. */
  checkGrant(grant: Grant, object: ObjectAddress): Promise<GrantStatus>
  /** Makes the user's sockets prove their access. Resolves to the number of unreachable objects. */
  recheckSockets(userId: string): Promise<number>
  /**
   * Counts a voucher, with which a peer spares a newcomer the proof of work (vouchers.ts). Returns
   * false, and writes nothing, if that would exceed a quota. One shard counts for the whole
   * network.
   */
  takeVoucher(accounts: string[], quota: number): boolean
  /**
   * The next three methods store what the backend (the client that acts for the application's
   * server) must not lose. They implement `Safeguard` (../server/backend-host.ts), in the shard
   * that has the backend's entry.
   */
  keepServerSecret(secret: string): string
  addServerRoom(room: string): void
  serverRooms(): string[]
}

/**
 * Returns true if a token is recent enough, and was not revoked, to enrol, remove or replace
 * something.
 */
export function isFresh(issuedAtMs: number, nowMs: number, tokensFromMs = 0): boolean {
  return Math.abs(nowMs - issuedAtMs) <= TOKEN_FRESH_MS && issuedAtMs >= tokensFromMs
}

/** Returns the user's entry after an enrolment, which is the same object if nothing changes. */
export function enrol(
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
