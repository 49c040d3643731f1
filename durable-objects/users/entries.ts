// Stores the entries of the users in one shard of the user directory, and the revocations of their
// tokens. A user's *entry* names the identity (a key pair) that all of their devices share.
// protocol/users/directory.ts has the rules.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  applyEnrolment,
  type EnrolRefusal,
  type EnrolRequest,
  isEnrolRefusal,
  type UserEntry,
} from '../../protocol/users/directory.ts'
import type { UserState } from '../../protocol/users/directory-service.ts'
import { finishReplacement, hasEnded } from '../../protocol/users/logins.ts'
import { isRevoked } from '../../protocol/users/token-rules.ts'
import { markStored } from '../core/storage-events.ts'
import { changeLogins, readLogins } from './logins.ts'

/** JSON escapes lone surrogates, which would otherwise give two different user ids the same key. */
const entryKey = (userId: string) => `user/${JSON.stringify(userId)}`
/** Holds the time of a revocation while the user has no entry. */
const earlyRevocationKey = (userId: string) => `revoked/${JSON.stringify(userId)}`
/** Holds what remains of an erased user's entry: the ids of their identities, and some times. */
const erasedKey = (userId: string) => `erased/${JSON.stringify(userId)}`

export function readEntry(storage: DurableObjectStorage, userId: string): UserEntry | undefined {
  return storage.kv.get(entryKey(userId))
}

export function readErasedEntry(
  storage: DurableObjectStorage,
  userId: string,
): UserEntry | undefined {
  return storage.kv.get(erasedKey(userId))
}

function writeEntry(storage: DurableObjectStorage, entry: UserEntry): void {
  storage.kv.put(entryKey(entry.userId), entry)
  markStored(storage)
}

export function readUserState(storage: DurableObjectStorage, userId: string): UserState {
  const entry = readEntry(storage, userId)
  const earlyRevocationMs = storage.kv.get<number>(earlyRevocationKey(userId)) ?? 0
  const tokensValidFromMs = Math.max(earlyRevocationMs, entry?.tokensFromMs ?? 0)

  return { entry, tokensValidFromMs, logins: readLogins(storage, userId) }
}

/** Creates the user's entry, or replaces the identity in it. */
export function storeEnrolment(
  storage: DurableObjectStorage,
  applicant: Applicant,
  request: Omit<EnrolRequest, 'device'>,
): UserEntry | EnrolRefusal {
  const { userId, loggedInAtMs } = applicant

  // A token can outlive the login for which it was issued. We can detect that only if the
  // application says when the login began, because that time identifies it.
  if (loggedInAtMs !== undefined && hasEnded(readLogins(storage, userId), loggedInAtMs)) {
    return 'token-stale'
  }

  const existingEntry = readEntry(storage, userId)
  if (existingEntry?.id === applicant.id) {
    return existingEntry
  }

  // The Worker has checked the token, but the user may have been erased since then.
  const erasedEntry = readErasedEntry(storage, userId)
  if (erasedEntry !== undefined && isRevoked(applicant, readUserState(storage, userId))) {
    return 'token-stale'
  }

  const outcome = applyEnrolment(existingEntry, applicant, request, Date.now())
  if (isEnrolRefusal(outcome)) {
    return outcome
  }

  // An identity may be derived from a versioned secret, in which case this login has reserved a new
  // version for the replacement. That version must become current together with the new identity.
  // `replaces` is 'any' for a new replacement, and a list when repeating one from another edge.
  const isNewReplacement = request.replaces === 'any'
  if (isNewReplacement) {
    changeLogins(storage, userId, (logins) => finishReplacement(logins, loggedInAtMs))
  }

  // An erased user who returns with the same identity must not revive those that it had replaced.
  const entry = erasedEntry?.id === applicant.id ? erasedEntry : outcome
  writeEntry(storage, entry)
  if (erasedEntry !== undefined) {
    storage.kv.delete(erasedKey(userId))
  }

  return entry
}

/**
 * Takes the user out of the directory, but keeps what is needed to refuse their old tokens and
 * keys. Returns all identities that the user has had.
 */
export function eraseEntry(storage: DurableObjectStorage, userId: string): readonly PeerId[] {
  const { entry, tokensValidFromMs } = readUserState(storage, userId)
  if (entry !== undefined) {
    const { note: _, ...remains } = entry
    storage.kv.put(erasedKey(userId), remains)
    storage.kv.put(earlyRevocationKey(userId), tokensValidFromMs)
    storage.kv.delete(entryKey(userId))
  }

  const erasedEntry = readErasedEntry(storage, userId)
  return erasedEntry === undefined ? [] : [erasedEntry.id, ...erasedEntry.previousIds]
}

/**
 * Revokes the user's tokens that were issued before `beforeMs`. `isKeyExposed` means that someone
 * who is losing access still has the identity's private key.
 */
export function storeRevocation(
  storage: DurableObjectStorage,
  userId: string,
  beforeMs: number,
  options: { readonly isKeyExposed: boolean },
): void {
  const { entry, tokensValidFromMs } = readUserState(storage, userId)

  // A user without an entry has no identity that could be exposed, so only the time is stored.
  if (entry === undefined) {
    if (beforeMs > tokensValidFromMs) {
      storage.kv.put(earlyRevocationKey(userId), beforeMs)
      markStored(storage)
    }

    return
  }

  const tokensFromMs = Math.max(tokensValidFromMs, beforeMs)
  const isNewlyExposed = options.isKeyExposed && !entry.isKeyExposed
  if (tokensFromMs > entry.tokensFromMs || isNewlyExposed) {
    const isKeyExposed = entry.isKeyExposed || options.isKeyExposed
    writeEntry(storage, { ...entry, tokensFromMs, isKeyExposed })
  }
}
