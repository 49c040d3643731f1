// Translates between users and peer ids for mail. Concurrent calls for the same user or peer share
// one promise, so the messages that wait for a lookup continue in their original order, and never
// wait for the lookup of somebody else.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sharePending, withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { FeatureHost } from '../core/index.ts'
import type { Users } from '../users/index.ts'

/**
 * How long a receipt waits for its user to be looked up. This is long enough for a slow lookup to
 * fall back on the user's pin.
 */
const USER_ID_WAIT_MS = 3_000

export class UserLookups {
  readonly #host: FeatureHost
  readonly #users: Users
  readonly #pendingRecords = new Map<string, Promise<UserRecord>>()
  /** A lookup that bypasses the cache must not share the promise of one that may use it. */
  readonly #pendingFreshRecords = new Map<string, Promise<UserRecord>>()
  readonly #pendingUserIds = new Map<PeerId, Promise<string | undefined>>()

  constructor(host: FeatureHost, users: Users) {
    this.#host = host
    this.#users = users
  }

  /** True if this client is the application's server, which only sends. */
  get isBackend(): boolean {
    return this.#users.userId === SERVER_USER_ID
  }

  /**
   * Rejects if the user is unknown or has a key that awaits approval, or if this device has never
   * seen the user and cannot reach the directory.
   */
  find(userId: string, { bypassCache = false } = {}): Promise<UserRecord> {
    const pending = bypassCache ? this.#pendingFreshRecords : this.#pendingRecords
    return sharePending(pending, userId, () => this.#users.requireRecord(userId, { bypassCache }))
  }

  /**
   * Resolves to a peer's user. It makes only one short attempt, because a receipt must be reported
   * even while we are offline.
   */
  tryFindUserId(peer: PeerId): Promise<string | undefined> {
    return sharePending(this.#pendingUserIds, peer, () => {
      const lookup = this.#users
        .findUserId(peer)
        .catch(this.#host.report.failure("looking up a peer's user"))
      return withDeadline(lookup, USER_ID_WAIT_MS, () => undefined)
    })
  }
}

/** True if a lookup that failed in this way may succeed later. */
export function isTemporaryLookupError(error: unknown): boolean {
  const codes = ['edge-unreachable', 'timeout', 'quota', 'rate-limited']
  return error instanceof WaypostError && codes.includes(error.code)
}
