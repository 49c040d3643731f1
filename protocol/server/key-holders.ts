// When a user loses access to a room, the key of the room's document must be replaced (*rotated*),
// so that the user's copy stops working. The pure functions here decide when that happens, from a
// record (`KeyHolder`) of the key that the server last gave that user.
//
// A rotation costs every other user of the room a request, and permanently adds about 7 kB to the
// document's member list, so one user must not be able to cause many. Each user therefore has a
// token bucket of rotations in each room. A rotation after a revocation happens at once even if the
// bucket is empty, and a user who has overdrawn it must wait for the next key instead. Across
// rooms, the limit is the user's daily storage budget, which is charged for the rotation when the
// user asks for the next key.
//
// A *generation* names the keys between two rotations. A *narrowing* is a new token that allows
// less than the user's key does. The bucket is stored as the time at which it is full again.

import { DAY_MS, HOUR_MS } from '../core/base/units.ts'
import type { GroupRole } from '../documents/entry.ts'
import type { RoomKeyName } from '../documents/room-key.ts'

/** In the long run, a user can cause one rotation of a room's key in this time. */
export const ROTATION_INTERVAL_MS = 6 * HOUR_MS
/** How many rotations in a row happen at once because a user's token allows less than before. */
export const NARROWINGS_BURST = 3
/** After more rotations in a row than this, the user gets `rate-limited` instead of the key. */
export const ROTATIONS_BURST = 10
/** A rotation that is only a precaution waits this long, so that a room needs few of them. */
export const PRECAUTION_DELAY_MS = 7 * DAY_MS

/** One user's record in one room. `role` is the highest that it was given in that generation. */
export interface KeyHolder extends RoomKeyName {
  /**
   * Set once this user has caused that generation to be rotated, either after `PRECAUTION_DELAY_MS`
   * (`precaution`), or at the cost of a token from its bucket (`rotation`).
   */
  readonly caused: 'precaution' | 'rotation' | undefined
  /** When the user's token bucket is full again. */
  readonly paidUntilMs: number
  /**
   * True from when all the user's logins were ended until the bucket is full again. Someone who had
   * stolen a login may have emptied the bucket, so the real user is allowed a second burst during
   * this time. The long-term rate stays the same.
   */
  readonly isRecovering: boolean
}

/** Why a user's tokens were revoked. Only `logins-ended` is certain to shut a thief out. */
export type AccessEnd = 'signed-out' | 'device-removed' | 'logins-ended'

export type AccessChange =
  | AccessEnd
  /** The user's new token allows this role in the room. */
  | GroupRole
  /** It does not allow the room at all. */
  | 'none'
  /** It allows reading, and the client says that it was a reader before. */
  | 'also-reads'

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
  const allowedAtMs = (holder?.paidUntilMs ?? 0) - burst * ROTATION_INTERVAL_MS
  return Math.max(0, allowedAtMs - nowMs)
}

/** True if a key of this generation follows a rotation that the user has caused. */
export function mustPayForRotation(holder: KeyHolder | undefined, generation: string | undefined) {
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
  const isBucketRefilling = before.paidUntilMs > nowMs
  const isRecovering = isBucketRefilling && (before.isRecovering || change === 'logins-ended')
  const holder = isRecovering === before.isRecovering ? before : { ...before, isRecovering }

  const newRole = change === 'also-reads' ? 'read' : change
  const isStillAllowed = newRole === 'write' || newRole === holder.role
  const hasCurrentKey = holder.generation === generation
  if (!hasCurrentKey || isStillAllowed) {
    return { holder }
  }

  // In these two cases an honest client no longer has a key that it could misuse, but we cannot
  // verify that. So we schedule a rotation as a precaution, unless this user has already caused
  // one.
  if (change === 'signed-out' || change === 'also-reads') {
    if (holder.caused !== undefined) {
      return { holder }
    }

    return { holder: { ...holder, caused: 'precaution' }, rotateAtMs: nowMs + PRECAUTION_DELAY_MS }
  }

  const isRevocation = change === 'device-removed' || change === 'logins-ended'

  // The user's bucket has already paid for this rotation. A revocation only brings it forward.
  if (holder.caused === 'rotation') {
    return isRevocation ? { holder, rotateAtMs: nowMs } : { holder }
  }

  // The rotation takes one token from the user's bucket. After a revocation it happens at once.
  // After a narrowing it waits until the bucket, with a burst of `NARROWINGS_BURST`, allows it.
  const paidUntilMs = Math.max(holder.paidUntilMs, nowMs) + ROTATION_INTERVAL_MS
  const affordableAtMs = paidUntilMs - NARROWINGS_BURST * ROTATION_INTERVAL_MS
  return {
    holder: { ...holder, caused: 'rotation', paidUntilMs },
    rotateAtMs: isRevocation ? nowMs : Math.max(nowMs, affordableAtMs),
  }
}
