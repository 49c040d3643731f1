// Decides which of a user's logins have ended, whether a visit is admitted, and which version of
// the identity secret it gets. The functions here are pure, and the user directory stores the
// `Logins` that they return. A login's id is the time at which it began, which is why the fields
// that hold logins have names that end in `Ms`.
//
// A replacement has three steps:
// - A login begins it. That ends all other logins, and reserves the next version of the secret.
// - That login moves the user's documents to the identity that it derives from the new secret.
// - The directory accepts the new identity, and the reserved version becomes the current one.
//
// Invariants
// 1. A login that has ended never comes back.
// 2. Until a version of the secret is current, only one live login knows it.
// 3. When a version becomes current, all logins from before its replacement began have ended,
//    except for the one that made the replacement.

import { HOUR_MS, MINUTE_MS } from '../../core/base/units.ts'

/**
 * A login of at most this age is recent. Only such a login can begin to replace the user's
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

/** The time at which the login began, in milliseconds. */
export type LoginId = number

export interface Logins {
  /** Logins that began at or before this time have ended, except for `sparedMs`. */
  readonly endedUntilMs: number
  /** The login that has ended all others by beginning a replacement, and is itself still live. */
  readonly sparedMs?: LoginId | undefined
  /** The logins that began after `endedUntilMs` and have ended too, oldest first. */
  readonly endedMs: readonly LoginId[]
  /**
   * True if the application did not identify the login on the user's last visit. We could then not
   * tell ended logins from new ones, so `LoginService.endAllLogins` refuses.
   */
  readonly isUntracked: boolean
  /** The version of the secret from which the user's current identity is derived. */
  readonly version: number
  /** The last replacement that has begun but not finished. */
  readonly replacement?: Replacement | undefined
}

export interface Replacement {
  /** The login that has begun the replacement. */
  readonly loggedInAtMs: LoginId
  readonly beganAtMs: number
  /** The version that it has reserved for the new secret. */
  readonly version: number
}

export const NO_LOGINS: Logins = { endedUntilMs: 0, endedMs: [], isUntracked: false, version: 1 }

// ---- ending logins ------------------------------------------------------------------------------

export function hasEnded(logins: Logins, login: LoginId): boolean {
  const { endedUntilMs, sparedMs: sparedLogin, endedMs: endedLogins } = logins
  const isTooOld = login <= endedUntilMs && login !== sparedLogin

  return isTooOld || endedLogins.includes(login)
}

/** Returns the same object if the login has already ended, so that nothing needs to be stored. */
export function withLoginEnded(logins: Logins, login: LoginId): Logins {
  if (hasEnded(logins, login)) {
    return logins
  }

  // This login was spared when a replacement ended all others. Once we withdraw that exception,
  // `endedUntilMs` may already cover it, so we check again.
  if (login === logins.sparedMs) {
    return withLoginEnded({ ...logins, sparedMs: undefined }, login)
  }

  const endedLogins = [...logins.endedMs, login].sort((one, other) => one - other)
  if (endedLogins.length <= ENDED_LOGINS_MAX) {
    return { ...logins, endedMs: endedLogins }
  }

  // The list is too long, so we drop its oldest login. To keep that one ended, we move the cutoff
  // up to the time at which it began.
  const [oldestLogin = logins.endedUntilMs, ...laterLogins] = endedLogins
  return { ...logins, endedMs: laterLogins, endedUntilMs: oldestLogin }
}

export function withAllLoginsEnded(logins: Logins, untilMs: number): Logins {
  const endedUntilMs = Math.max(logins.endedUntilMs, untilMs)
  const laterLogins = logins.endedMs.filter((login) => login > endedUntilMs)
  return { ...logins, endedUntilMs, endedMs: laterLogins, sparedMs: undefined }
}

function isRecent(login: LoginId, nowMs: number): boolean {
  return nowMs - login <= LOGIN_RECENT_MS
}

/**
 * Decides whether one login may end another by removing its device. An old login may not end a
 * recent one. Otherwise a thief with an old cookie could end each new login of the real user before
 * that has had time to lock the thief out.
 */
export function mayEndLogin(
  { caller, target }: { readonly caller: LoginId; readonly target: LoginId },
  nowMs: number,
): boolean {
  return isRecent(caller, nowMs) || !isRecent(target, nowMs)
}

// ---- replacing the identity ---------------------------------------------------------------------

/** True if this login has begun a replacement, and may still finish it. */
export function isReplacing(logins: Logins, login: LoginId | undefined, nowMs: number): boolean {
  const { replacement } = logins
  return (
    replacement !== undefined &&
    replacement.loggedInAtMs === login &&
    nowMs - replacement.beganAtMs <= REPLACEMENT_MS
  )
}

/**
 * Ends all other logins, and reserves a version for this one. The version is one that no other
 * login has seen, because a thief with a recent login may have begun a replacement first.
 */
function beginReplacement(logins: Logins, login: LoginId, nowMs: number): Logins {
  const newestVersion = logins.replacement?.version ?? logins.version
  return {
    ...withAllLoginsEnded(logins, nowMs),
    sparedMs: login,
    replacement: { loggedInAtMs: login, beganAtMs: nowMs, version: newestVersion + 1 },
  }
}

/** Called when the directory accepts a new identity from this login. */
export function finishReplacement(logins: Logins, login: LoginId | undefined): Logins {
  const { replacement } = logins
  if (replacement === undefined || replacement.loggedInAtMs !== login) {
    return logins
  }

  return { ...logins, version: replacement.version, replacement: undefined }
}

/** Returns the versions to which unfinished replacements may have moved documents, oldest first. */
export function abandonedVersions({ version, replacement }: Logins): number[] {
  if (replacement === undefined) {
    return []
  }

  // Each attempt reserves the next version, so those between the current and the newest are the
  // abandoned ones.
  const firstAbandoned = version + 1
  const count = Math.min(replacement.version - firstAbandoned, ABANDONED_MAX)
  return Array.from({ length: count }, (_, index) => firstAbandoned + index)
}

// ---- visits -------------------------------------------------------------------------------------

export interface Visit {
  /** Undefined if the application does not say when its logins begin. */
  readonly loggedInAtMs?: LoginId | undefined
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
      /** The current version of the secret, or the reserved one if the visit wants to replace. */
      readonly version: number
      readonly abandonedVersions: readonly number[]
      /**
       * True if this login may finish a replacement that it has begun. That also holds on its
       * ordinary visits, which renew its token meanwhile and still get the current version.
       */
      readonly mayReplace: boolean
    }

/** Describes a visit that `admitVisit` has admitted, given the logins that it returned. */
export function describeVisit(logins: Logins, visit: Visit, id: string | undefined): VisitOutcome {
  const replacement = visit.wantsReplacement ? logins.replacement : undefined
  return {
    kind: 'admitted',
    id,
    version: replacement?.version ?? logins.version,
    abandonedVersions: replacement ? abandonedVersions(logins) : [],
    mayReplace: isReplacing(logins, visit.loggedInAtMs, visit.nowMs),
  }
}

/** The part of a directory shard that stores logins. */
export interface LoginService {
  logins(userId: string): Logins
  recordVisit(userId: string, visit: Visit): VisitOutcome
  endLogin(userId: string, login: LoginId): void
  /** Returns false, and ends nothing, if the application does not say when its logins begin. */
  endAllLogins(userId: string, untilMs: number): boolean
}
