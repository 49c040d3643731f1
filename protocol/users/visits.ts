// In a *visit*, a page asks the application's server for a token and the identity secret. This file
// decides whether a visit is admitted, and which version of the secret it gets. logins.ts explains
// logins, and how one of them replaces the user's identity.

import {
  abandonedVersions,
  beginReplacement,
  hasEnded,
  isRecent,
  isReplacing,
  type LoginId,
  type Logins,
} from './logins.ts'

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
