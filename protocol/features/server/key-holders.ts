// Decides when a room's key is rotated after a user has lost access. The pure functions here go by
// a record (`KeyHolder`) of the key that the server last gave that user.
//
// A rotation costs every other user of the room a request, and permanently adds about 7 kB to the
// document's member list, so one user must not be able to cause many. Each rotation therefore adds
// to the user's debt in that room, which the passing of time pays off. Too much debt first delays
// the rotations that can wait, and then the user's next key.
//
// The user also has one debt across all rooms, which delays every new key once it is too large. One
// change adds at most a day to it, however many keys the user has. So removing a device is always
// affordable, but removing one after another is not.
//
// A rotation that the application's server has asked for costs the user nothing.

import { isReadOnly, matches, type RoomAccess } from '../../core/access/access.ts'
import { DAY_MS, HOUR_MS, SECOND_MS } from '../../core/base/units.ts'
import type { GroupRole } from '../documents/entry.ts'
import type { RoomKeyName } from '../documents/room-key.ts'

/** The time that pays off the debt of one rotation. */
export const ROTATION_INTERVAL_MS = 6 * HOUR_MS
/** When a user's new tokens allow less, this many rotations in a row happen without delay. */
export const UNDELAYED_ROTATIONS_MAX = 3
/** After more rotations in a row than this, the user gets `rate-limited` instead of the key. */
export const UNPAID_ROTATIONS_MAX = 10
/** Across rooms, a day pays off about a thousand rotations, or one change that causes more. */
const TOTAL_DEBT_MS = { perRotation: 90 * SECOND_MS, perChangeMax: DAY_MS, max: 3 * DAY_MS }
/** A rotation that is only a precaution waits this long, so that a room needs few of them. */
export const PRECAUTION_DELAY_MS = 7 * DAY_MS

/** One user's record in one room. `role` is the highest that it was given in that generation. */
export interface KeyHolder extends RoomKeyName {
  /**
   * Set once this user has caused that generation to be rotated. A `rotation` adds to its debt.
   * A `precaution` is free, and waits for `PRECAUTION_DELAY_MS`. `by-server` means that the server
   * has had it rotated, so nothing that the user does meanwhile is charged.
   */
  readonly caused: 'precaution' | 'rotation' | 'by-server' | undefined
  /** The user's debt, stored as the time at which it is paid off. */
  readonly paidUntilMs: number
  /**
   * Someone who has stolen a login may run up the user's debt. Once all logins have been ended, the
   * real user may therefore owe twice as much as usual. This is true until that debt is paid off.
   */
  readonly isRecovering: boolean
}

/**
 * Why a user's tokens were revoked. The user causes all but `by-server`. Only that one and
 * `logins-ended` can be relied on to shut a thief out.
 */
export type RevocationCause = 'signed-out' | 'device-removed' | 'logins-ended' | 'by-server'

export type AccessChange =
  | { readonly kind: 'revoked'; readonly cause: RevocationCause }
  /** The server has revoked the user's tokens, and says what the next ones will allow. */
  | { readonly kind: 'regranted'; readonly keep: RoomAccess }
  /** The user has shown a token that allows this role in the room. */
  | { readonly kind: 'newToken'; readonly role: GroupRole | 'none' }
  /**
   * A client of the user asks for the reader's key, and says that its last key was a reader's too.
   * If the user was given the writer's key, another client got it, such as a second tab.
   */
  | { readonly kind: 'readOnlyClient' }

/** Returns the time at which the debt has fallen to that of this many rotations. */
function debtFallsToAtMs(paidUntilMs: number, rotations: number): number {
  return paidUntilMs - rotations * ROTATION_INTERVAL_MS
}

function chargeRotation(holder: KeyHolder, nowMs: number): KeyHolder {
  const paidUntilMs = Math.max(holder.paidUntilMs, nowMs) + ROTATION_INTERVAL_MS
  return { ...holder, caused: 'rotation', paidUntilMs }
}

/** True if the two records say the same, so that the newer one need not be stored. */
export function isSameRecord(one: KeyHolder, other: KeyHolder): boolean {
  return (
    one.generation === other.generation &&
    one.role === other.role &&
    one.caused === other.caused &&
    one.paidUntilMs === other.paidUntilMs &&
    one.isRecovering === other.isRecovering
  )
}

/** Returns the user's record once it has been given a key. */
export function afterGrant(before: KeyHolder | undefined, key: RoomKeyName): KeyHolder {
  const { generation, role } = key
  if (before?.generation !== generation) {
    const { paidUntilMs = 0, isRecovering = false } = before ?? {}
    return { generation, role, caused: undefined, paidUntilMs, isRecovering }
  }

  const isPromotion = role === 'write' && before.role === 'read'
  return isPromotion ? { ...before, role } : before
}

/** Returns how long the user must wait for a key because of the debt in its room, or 0. */
export function grantWaitMs(holder: KeyHolder | undefined, nowMs: number): number {
  return waitForDebtMs(holder, UNPAID_ROTATIONS_MAX * ROTATION_INTERVAL_MS, nowMs)
}

/** Returns how long the user must wait for any new key because of the debt across rooms, or 0. */
export function totalWaitMs(total: KeyHolder | undefined, nowMs: number): number {
  return waitForDebtMs(total, TOTAL_DEBT_MS.max, nowMs)
}

function waitForDebtMs(debtor: KeyHolder | undefined, debtMaxMs: number, nowMs: number): number {
  const { paidUntilMs = 0, isRecovering = false } = debtor ?? {}
  return Math.max(0, paidUntilMs - (isRecovering ? 2 : 1) * debtMaxMs - nowMs)
}

/**
 * Adds the rotations that one change has caused to the user's debt across rooms. That is kept in
 * a record that names no key, so that it recovers and becomes obsolete like the others.
 */
export function chargeTotal(total: KeyHolder | undefined, rotations: number, nowMs: number) {
  const { paidUntilMs = 0, isRecovering = false } = total ?? {}
  const addedMs = Math.min(rotations * TOTAL_DEBT_MS.perRotation, TOTAL_DEBT_MS.perChangeMax)

  const debt = { paidUntilMs: Math.max(paidUntilMs, nowMs) + addedMs, isRecovering }
  return { generation: '', role: 'read', caused: undefined, ...debt } satisfies KeyHolder
}

/** True if the record can be deleted, because its key is out of use and its debt is paid off. */
export function isObsolete(
  holder: KeyHolder,
  currentGeneration: string | undefined,
  nowMs: number,
) {
  return holder.generation !== currentGeneration && holder.paidUntilMs <= nowMs
}

export interface ChangeOutcome {
  /** The user's record after the change. */
  readonly holder: KeyHolder
  /** Undefined if the change makes no further rotation due. */
  readonly rotateAtMs?: number
}

/**
 * Decides whether a change of the user's access makes a rotation due, and when. `currentGeneration`
 * is that of the room's key, or undefined if the server has none on record.
 */
export function afterChange(
  before: KeyHolder & { readonly room: string },
  change: AccessChange,
  currentGeneration: string | undefined,
  nowMs: number,
): ChangeOutcome {
  const holder = updateRecovery(before, change, nowMs)

  const hasCurrentKey = holder.generation === currentGeneration
  if (!hasCurrentKey || mayKeepKey(holder, before.room, change)) {
    return { holder }
  }

  switch (change.kind) {
    case 'regranted':
      return rotateForServer(holder, nowMs)
    case 'revoked':
      if (change.cause === 'by-server') {
        return rotateForServer(holder, nowMs)
      }

      return change.cause === 'signed-out'
        ? rotateAsPrecaution(holder, nowMs)
        : rotateAtOnce(holder, nowMs)
    case 'newToken':
      return rotateWhenAffordable(holder, nowMs)
    case 'readOnlyClient':
      return rotateAsPrecaution(holder, nowMs)
  }
}

/** A recovery begins when all logins of a user in debt are ended, and lasts as long as the debt. */
function updateRecovery(holder: KeyHolder, change: AccessChange, nowMs: number): KeyHolder {
  const endsAllLogins =
    change.kind === 'revoked' && ['logins-ended', 'by-server'].includes(change.cause)
  const isInDebt = holder.paidUntilMs > nowMs
  const isRecovering = isInDebt && (holder.isRecovering || endsAllLogins)

  return isRecovering === holder.isRecovering ? holder : { ...holder, isRecovering }
}

/**
 * An honest client forgets its key when it signs out, and a read-only one has no writer's key. We
 * cannot verify either, so we rotate eventually, unless a rotation is planned already.
 */
function rotateAsPrecaution(holder: KeyHolder, nowMs: number): ChangeOutcome {
  if (holder.caused !== undefined) {
    return { holder }
  }

  return { holder: { ...holder, caused: 'precaution' }, rotateAtMs: nowMs + PRECAUTION_DELAY_MS }
}

function rotateForServer(holder: KeyHolder, nowMs: number): ChangeOutcome {
  return { holder: { ...holder, caused: 'by-server' }, rotateAtMs: nowMs }
}

/** True if the rotation of the user's key has been charged already, or is free. */
function isSettled({ caused }: KeyHolder): boolean {
  return caused === 'rotation' || caused === 'by-server'
}

/** A thief may have the key, so we rotate however large the user's debt is. */
function rotateAtOnce(holder: KeyHolder, nowMs: number): ChangeOutcome {
  return { holder: isSettled(holder) ? holder : chargeRotation(holder, nowMs), rotateAtMs: nowMs }
}

/** The new token merely allows less, so the rotation can wait until the debt is small enough. */
function rotateWhenAffordable(holder: KeyHolder, nowMs: number): ChangeOutcome {
  if (isSettled(holder)) {
    return { holder }
  }

  const charged = chargeRotation(holder, nowMs)
  const affordableAtMs = debtFallsToAtMs(charged.paidUntilMs, UNDELAYED_ROTATIONS_MAX)
  return { holder: charged, rotateAtMs: Math.max(nowMs, affordableAtMs) }
}

function allowsRole(access: RoomAccess, room: string, role: GroupRole): boolean {
  const mayJoin = matches(access.rooms, room) && matches(access.rights, 'join')
  const maySend = matches(access.rights, 'send') && !isReadOnly(access, { room })

  return mayJoin && (role === 'read' || maySend)
}

function mayKeepKey(holder: KeyHolder, room: string, change: AccessChange): boolean {
  switch (change.kind) {
    case 'revoked':
      return false
    case 'regranted':
      return allowsRole(change.keep, room, holder.role)
    case 'newToken':
      return change.role === 'write' || change.role === holder.role
    case 'readOnlyClient':
      return holder.role === 'read'
  }
}
