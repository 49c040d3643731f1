// Decides which of a user's logins have ended, and which version of the identity secret a login may
// have. The *identity secret* is what the application's server gives each of a user's devices, so
// that they all derive the same keys. The functions here are pure, and the user directory stores
// the `Logins` that they return. Decision 13 explains the design.
//
// A login is a session of the application, and is identified by the time at which it began. A
// *replacement* moves the user to the identity of a new version of the secret, as after a theft.
//
// Invariants
// 1. A login that has ended never comes back.
// 2. Until a version of the secret is current, only one live login knows it.
// 3. When a version becomes current, all logins from before its replacement began have ended,
//    except for the one that made the replacement.

import { HOUR_MS, MINUTE_MS } from '../core/base/units.ts'

/**
 * A login of at most this age is *recent*. Only such a login can begin to replace the user's
 * identity, or remove the device of another recent one.
 */
export const LOGIN_RECENT_MS = 10 * MINUTE_MS

/** How long a login has to finish its replacement, which moves all of the user's documents. */
export const REPLACEMENT_MS = HOUR_MS

/**
 * How many ended logins are listed. When the oldest one is dropped, all logins that began before it
 * end too.
 */
export const ENDED_LOGINS_MAX = 256

/**
 * A replacement that is never finished may already have moved documents to its identity. The next
 * replacement recovers the documents from at most this many of them.
 */
export const ABANDONED_MAX = 16

export interface Logins {
  /** Logins that began at or before this time have ended, except for `sparedMs`. */
  readonly endedUntilMs: number
  /** The login that ended all others by beginning a replacement. */
  readonly sparedMs?: number | undefined
  /** The later logins that have ended, oldest first. */
  readonly endedMs: readonly number[]
  /** True if the application did not say when the user's last seen login began. */
  readonly isUntracked: boolean
  /** The version of the secret from which the user's current identity is derived. */
  readonly version: number
  /** The last replacement that has begun but not finished. */
  readonly replacement?: Replacement | undefined
}

/** A replacement that the login `loggedInAtMs` has begun. `version` is that of the new secret. */
export interface Replacement {
  readonly loggedInAtMs: number
  readonly beganAtMs: number
  readonly version: number
}

export const NO_LOGINS: Logins = { endedUntilMs: 0, endedMs: [], isUntracked: false, version: 1 }

export function hasEnded(logins: Logins, loggedInAtMs: number): boolean {
  const isTooOld = loggedInAtMs <= logins.endedUntilMs && loggedInAtMs !== logins.sparedMs
  return isTooOld || logins.endedMs.includes(loggedInAtMs)
}

/**
 * Ends one login. Returns the same object if it has already ended, so nothing needs to be stored.
 */
export function endLogin(logins: Logins, loggedInAtMs: number): Logins {
  if (hasEnded(logins, loggedInAtMs)) {
    return logins
  }

  // This login was spared when a replacement ended all others. Once we withdraw that exception,
  // `endedUntilMs` may already cover it, so we check again.
  if (loggedInAtMs === logins.sparedMs) {
    return endLogin({ ...logins, sparedMs: undefined }, loggedInAtMs)
  }

  const endedMs = [...logins.endedMs, loggedInAtMs].sort((one, other) => one - other)
  const droppedMs = endedMs.length > ENDED_LOGINS_MAX ? endedMs.shift() : undefined
  return { ...logins, endedMs, endedUntilMs: droppedMs ?? logins.endedUntilMs }
}

export function endAllLogins(logins: Logins, untilMs: number): Logins {
  const endedUntilMs = Math.max(logins.endedUntilMs, untilMs)
  const endedMs = logins.endedMs.filter((loggedInAtMs) => loggedInAtMs > endedUntilMs)
  return { ...logins, endedUntilMs, endedMs, sparedMs: undefined }
}

function isRecent(loggedInAtMs: number, nowMs: number): boolean {
  return nowMs - loggedInAtMs <= LOGIN_RECENT_MS
}

/**
 * Decides whether one login may end another by removing its device. An old login may not end a
 * recent one. Otherwise a thief with an old cookie could end each new login of the real user before
 * that has had time to lock the thief out.
 */
export function mayEndLogin(loginTimes: { callerMs: number; targetMs: number }, nowMs: number) {
  return isRecent(loginTimes.callerMs, nowMs) || !isRecent(loginTimes.targetMs, nowMs)
}

/** True if this login has begun a replacement, and may still finish it. */
export function isReplacing(logins: Logins, loggedInAtMs: number | undefined, nowMs: number) {
  const { replacement } = logins
  return (
    replacement !== undefined &&
    replacement.loggedInAtMs === loggedInAtMs &&
    nowMs - replacement.beganAtMs <= REPLACEMENT_MS
  )
}

/**
 * Ends all other logins, and reserves a version for this one. The version is one that no other
 * login has seen, because a thief with a recent login may have begun a replacement first.
 */
function beginReplacement(logins: Logins, loggedInAtMs: number, nowMs: number): Logins {
  const version = (logins.replacement ?? logins).version + 1
  return {
    ...endAllLogins(logins, nowMs),
    sparedMs: loggedInAtMs,
    replacement: { loggedInAtMs, beganAtMs: nowMs, version },
  }
}

/** Called when the directory accepts a new identity from this login. */
export function finishReplacement(logins: Logins, loggedInAtMs: number | undefined): Logins {
  const { replacement } = logins
  if (replacement === undefined || replacement.loggedInAtMs !== loggedInAtMs) {
    return logins
  }

  return { ...logins, version: replacement.version, replacement: undefined }
}

/** Returns the versions to which unfinished replacements may have moved documents. */
export function abandonedVersions({ version, replacement }: Logins): number[] {
  // Each attempt reserves the next version, so those between the current and the newest are the
  // abandoned ones.
  const nextVersion = replacement?.version ?? version
  const count = Math.min(nextVersion - version - 1, ABANDONED_MAX)
  return Array.from({ length: Math.max(count, 0) }, (_, index) => version + 1 + index)
}

/** A page has reached the login handler. */
export interface Visit {
  /** Undefined if the application does not say when its logins begin. */
  readonly loggedInAtMs?: number | undefined
  readonly wantsReplacement: boolean
  /** The time by the application's clock, which also dates its logins and tokens. */
  readonly nowMs: number
}

/** `untracked` means that the visit cannot be decided without `loggedInAtMs`. */
export type VisitRefusal = 'ended' | 'not-recent' | 'untracked'

export function isVisitRefusal(outcome: Logins | VisitRefusal): outcome is VisitRefusal {
  return typeof outcome === 'string'
}

/** Returns the user's logins after a visit, or the reason why the visit is refused. */
export function admitVisit(logins: Logins, visit: Visit): Logins | VisitRefusal {
  const { loggedInAtMs, wantsReplacement, nowMs } = visit

  if (loggedInAtMs === undefined) {
    // The application has not said which login this is, so it could be one that has ended. We admit
    // it only if none has ever ended, and never let it replace the identity.
    const hasAnyEnded = logins.endedUntilMs > 0 || logins.endedMs.length > 0
    if (wantsReplacement || hasAnyEnded) {
      return 'untracked'
    }

    return logins.isUntracked ? logins : { ...logins, isUntracked: true }
  }

  if (hasEnded(logins, loggedInAtMs)) {
    return 'ended'
  }

  const tracked = logins.isUntracked ? { ...logins, isUntracked: false } : logins

  // A login that repeats its own replacement keeps the version that it has reserved.
  if (!wantsReplacement || isReplacing(tracked, loggedInAtMs, nowMs)) {
    return tracked
  }

  if (!isRecent(loggedInAtMs, nowMs)) {
    return 'not-recent'
  }

  return beginReplacement(tracked, loggedInAtMs, nowMs)
}

/** What the edge tells the login handler about a visit. */
export type VisitOutcome =
  | { readonly kind: 'refused'; readonly reason: VisitRefusal }
  | {
      readonly kind: 'admitted'
      /** The peer id of the user's current identity, if the user has enrolled. */
      readonly id?: string | undefined
      /** The version of the secret for this visit, which is the next one during a replacement. */
      readonly version: number
      readonly abandonedVersions: readonly number[]
      readonly mayReplace: boolean
    }

/** The part of a directory shard that stores logins. */
export interface LoginService {
  logins(userId: string): Logins
  visit(userId: string, visit: Visit): VisitOutcome
  endLogin(userId: string, loggedInAtMs: number): void
  /** Returns false, and ends nothing, if the application does not say when its logins begin. */
  endAllLogins(userId: string, untilMs: number): boolean
}

/** Describes a visit that `admitVisit` has admitted, given the logins that it returned. */
export function describeVisit(logins: Logins, visit: Visit, id: string | undefined): VisitOutcome {
  const replacement = visit.wantsReplacement ? logins.replacement : undefined
  return {
    kind: 'admitted',
    id,
    version: (replacement ?? logins).version,
    abandonedVersions: replacement ? abandonedVersions(logins) : [],
    mayReplace: isReplacing(logins, visit.loggedInAtMs, visit.nowMs),
  }
}
