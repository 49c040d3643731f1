// When a user loses access to a room, the key of the room's document must be replaced (*rotated*),
// so that the user's copy stops working. The pure functions here decide when that happens, from a
// record (`KeyHolder`) of the key that the server last gave that user. A *generation* names the
// keys between two rotations.
//
// A rotation costs every other user of the room a request, and permanently adds about 7 kB to the
// document's member list, so one user must not be able to cause many. Each rotation therefore takes
// one *credit* from the user's bucket in that room, which refills slowly. Across rooms, the limit
// is the user's daily storage budget, which is charged when the user asks for the next key.

import { DAY_MS, HOUR_MS } from '../core/base/units.ts'
import type { GroupRole } from '../documents/entry.ts'
import type { RoomKeyName } from '../documents/room-key.ts'

/** The bucket regains one credit in this time. */
export const ROTATION_INTERVAL_MS = 6 * HOUR_MS
/** How many rotations in a row happen at once because a user's new token allows less. */
export const NARROWINGS_BURST = 3
/** After more rotations in a row than this, the user gets `rate-limited` instead of the key. */
export const ROTATIONS_BURST = 10
/** A rotation that is only a precaution waits this long, so that a room needs few of them. */
export const PRECAUTION_DELAY_MS = 7 * DAY_MS

/** One user's record in one room. `role` is the highest that it was given in that generation. */
export interface KeyHolder extends RoomKeyName {
  /**
   * Set once this user has caused that generation to be rotated. A `rotation` has taken a credit. A
   * `precaution` is free, and waits for `PRECAUTION_DELAY_MS`.
   */
  readonly caused: 'precaution' | 'rotation' | undefined
  /** The user's bucket, stored as the time at which it is full again. */
  readonly paidUntilMs: number
  /**
   * True from when all the user's logins were ended until the bucket is full again. Someone who had
   * stolen a login may have emptied the bucket, so the real user is allowed a second burst during
   * this time. The long-term rate stays the same.
   */
  readonly isRecovering: boolean
}

/** Why a user's tokens were revoked. Only `logins-ended` is certain to shut a thief out. */
export type RevocationCause = 'signed-out' | 'device-removed' | 'logins-ended'

export type AccessChange =
  | { readonly kind: 'revoked'; readonly cause: RevocationCause }
  /** The user has shown a token that allows this role in the room. */
  | { readonly kind: 'newToken'; readonly role: GroupRole | 'none' }
  /**
   * A client of the user asks for the reader's key, and says that its last key was a reader's too.
   * If the user was given the writer's key, another client got it, such as a second tab.
   */
  | { readonly kind: 'readOnlyClient' }

/** Returns the time from which at most `burst` credits are missing from the bucket. */
function withinBurstAtMs(bucketFullAtMs: number, burst: number): number {
  return bucketFullAtMs - burst * ROTATION_INTERVAL_MS
}

function takeCredit(holder: KeyHolder, nowMs: number): KeyHolder {
  const paidUntilMs = Math.max(holder.paidUntilMs, nowMs) + ROTATION_INTERVAL_MS
  return { ...holder, caused: 'rotation', paidUntilMs }
}

/** Returns the user's record once it has been given a key: the same object if nothing changes. */
export function afterGrant(before: KeyHolder | undefined, key: RoomKeyName): KeyHolder {
  const { generation, role } = key
  if (before?.generation !== generation) {
    const { paidUntilMs = 0, isRecovering = false } = before ?? {}
    return { generation, role, caused: undefined, paidUntilMs, isRecovering }
  }

  const isPromotion = role === 'write' && before.role === 'read'
  return isPromotion ? { ...before, role } : before
}

/** Returns how long the user must wait for a key, or 0. */
export function grantWaitMs(holder: KeyHolder | undefined, nowMs: number): number {
  const burst = holder?.isRecovering ? 2 * ROTATIONS_BURST : ROTATIONS_BURST
  const allowedAtMs = withinBurstAtMs(holder?.paidUntilMs ?? 0, burst)
  return Math.max(0, allowedAtMs - nowMs)
}

/** True if a key of this generation follows a rotation that the user has caused. */
export function owesStorageCharge(holder: KeyHolder | undefined, generation: string | undefined) {
  return holder?.caused !== undefined && holder.generation !== generation
}

/**
 * True if the record can be deleted, because its key is out of use and its bucket is full again.
 */
export function isObsolete(holder: KeyHolder, generation: string | undefined, nowMs: number) {
  return holder.generation !== generation && holder.paidUntilMs <= nowMs
}

export interface ChangeOutcome {
  /** The same object as before, if the record does not change. */
  readonly holder: KeyHolder
  /** Undefined if the change makes no further rotation due. */
  readonly rotateAtMs?: number
}

/** Decides what a change of the user's access means for a room whose key is of `generation`. */
export function afterChange(
  before: KeyHolder,
  change: AccessChange,
  generation: string | undefined,
  nowMs: number,
): ChangeOutcome {
  const cause = change.kind === 'revoked' ? change.cause : undefined
  const isBucketRefilling = before.paidUntilMs > nowMs
  const isRecovering = isBucketRefilling && (before.isRecovering || cause === 'logins-ended')
  const holder = isRecovering === before.isRecovering ? before : { ...before, isRecovering }

  const hasCurrentKey = holder.generation === generation
  if (!hasCurrentKey || mayKeepKey(holder, change)) {
    return { holder }
  }

  // An honest client forgets its key when it signs out, and a read-only one has no writer's key.
  // We cannot verify either, so we schedule a precaution, unless a rotation is planned already.
  if (cause === 'signed-out' || change.kind === 'readOnlyClient') {
    if (holder.caused !== undefined) {
      return { holder }
    }

    return { holder: { ...holder, caused: 'precaution' }, rotateAtMs: nowMs + PRECAUTION_DELAY_MS }
  }

  const hasTakenCredit = holder.caused === 'rotation'
  const charged = hasTakenCredit ? holder : takeCredit(holder, nowMs)

  // A thief may have the key, so we rotate at once, even if that overdraws the bucket. The user
  // then has to wait for the next key instead (see `grantWaitMs`).
  if (change.kind === 'revoked') {
    return { holder: charged, rotateAtMs: nowMs }
  }

  // The new token merely allows less, so the rotation can wait until the bucket allows it.
  if (hasTakenCredit) {
    return { holder }
  }

  const affordableAtMs = withinBurstAtMs(charged.paidUntilMs, NARROWINGS_BURST)
  return { holder: charged, rotateAtMs: Math.max(nowMs, affordableAtMs) }
}

function mayKeepKey(holder: KeyHolder, change: AccessChange): boolean {
  switch (change.kind) {
    case 'revoked':
      return false
    case 'newToken':
      return change.role === 'write' || change.role === holder.role
    case 'readOnlyClient':
      return holder.role === 'read'
  }
}
