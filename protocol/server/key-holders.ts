// Decides when the key of a room's document must be rotated because of one user.
//
// The server records which key each user was last given. A rotation costs every other user of the
// room a request, and adds about 7 kB to the roster for good, so a user must not be able to cause
// many. Each user has a token bucket for that in each room. A revocation never waits for it, and
// a user who has emptied it waits for the next key instead.

import { HOUR_MS } from '../core/base/units.ts'
import type { GroupRole } from '../documents/entry.ts'
import type { RoomKeyName } from '../documents/room-key.ts'

/** In the long run, a user can cause one rotation of a room's key in this time. */
export const ROTATION_INTERVAL_MS = 6 * HOUR_MS
/** How many rotations in a row happen at once because a user's token allows less than before. */
export const NARROWINGS_BURST = 3
/** After more rotations in a row than this, the user gets `rate-limited` instead of the key. */
export const ROTATIONS_BURST = 10

/** One user's record in one room. `role` is the highest that it was given in that generation. */
export interface KeyHolder extends RoomKeyName {
  /** True once this user has made a rotation of that generation due. */
  readonly hasCausedRotation: boolean
  /** When the user's token bucket is full again. */
  readonly paidUntilMs: number
}

/** `revoked` ends a user's access. The others say what a new token of the user still allows. */
export type AccessChange = 'revoked' | 'none' | GroupRole

export function afterGrant(before: KeyHolder | undefined, key: RoomKeyName): KeyHolder {
  const { generation, role } = key
  if (before?.generation !== generation) {
    return { generation, role, hasCausedRotation: false, paidUntilMs: before?.paidUntilMs ?? 0 }
  }
  return role === 'write' ? { ...before, role } : before
}

/** Returns how long the user must wait for a key, or 0. */
export function grantWaitMs(holder: KeyHolder | undefined, nowMs: number): number {
  const allowedAtMs = (holder?.paidUntilMs ?? 0) - ROTATIONS_BURST * ROTATION_INTERVAL_MS
  return Math.max(0, allowedAtMs - nowMs)
}

/** Returns undefined if the user knows no more about the current generation than it still may. */
export function rotationAfter(
  change: AccessChange,
  holder: KeyHolder,
  generation: string,
  nowMs: number,
): { readonly atMs: number; readonly holder: KeyHolder } | undefined {
  const isStillAllowed = change === 'write' || change === holder.role
  if (holder.generation !== generation || isStillAllowed) {
    return undefined
  }
  if (holder.hasCausedRotation) {
    return change === 'revoked' ? { atMs: nowMs, holder } : undefined
  }

  const paidUntilMs = Math.max(holder.paidUntilMs, nowMs) + ROTATION_INTERVAL_MS
  const affordableAtMs = paidUntilMs - NARROWINGS_BURST * ROTATION_INTERVAL_MS
  return {
    atMs: change === 'revoked' ? nowMs : Math.max(nowMs, affordableAtMs),
    holder: { ...holder, hasCausedRotation: true, paidUntilMs },
  }
}
