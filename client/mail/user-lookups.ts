// Translates between users and peer ids for mail. Concurrent calls for the same user or peer share
// one promise, so the messages that wait for a lookup continue in their original order, and never
// wait for the lookup of somebody else.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { sleep, withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { FeatureHost } from '../core/index.ts'
import type { Users } from '../users/index.ts'

/**
 * If the edge is reachable but its directory fails this many times, which takes about a minute, the
 * message is delivered without a user. Holding it for longer would let a broken directory stop all
 * mail.
 */
const LOOKUP_ATTEMPTS_MAX = 12
const RETRY_MS = 500
const RETRY_MAX_MS = 5_000
/** This is longer than the time after which a lookup falls back to the stored record. */
const RECEIPT_WAIT_MS = 3_000

export class UserLookups {
  readonly #host: FeatureHost
  readonly #users: Users
  readonly #isOffline: () => boolean
  readonly #records = new Map<string, Promise<UserRecord>>()
  readonly #recipients = new Map<PeerId, Promise<string | undefined>>()
  readonly #userIds = new Map<PeerId, Promise<string | undefined>>()

  constructor(host: FeatureHost, users: Users, isOffline: () => boolean) {
    this.#host = host
    this.#users = users
    this.#isOffline = isOffline
  }

  get own(): string | undefined {
    return this.#users.userId
  }

  /** True if this client is the application's server, which only sends. */
  get isBackend(): boolean {
    return this.own === SERVER_USER_ID
  }

  /**
   * Rejects if the user is unknown, or if this device has never seen the user and cannot reach the
   * directory.
   */
  find(userId: string, { isFresh = false } = {}): Promise<UserRecord> {
    return shared(this.#records, `${isFresh} ${userId}`, () =>
      this.#users.find(userId, { isFresh }),
    )
  }

  /**
   * Like `userOf`, but makes only one short attempt, because a receipt must be reported even while
   * we are offline.
   */
  recipientOf(peer: PeerId): Promise<string | undefined> {
    return shared(this.#recipients, peer, () => {
      const lookup = this.#users
        .userIdOf(peer)
        .catch(this.#host.reportFailure("looking up a peer's user"))
      return withDeadline(lookup, RECEIPT_WAIT_MS, () => undefined)
    })
  }

  /**
   * Resolves to the user that the directory lists for the peer. Never rejects, and stays pending
   * while the edge is unreachable or refuses us.
   */
  userOf(peer: PeerId): Promise<string | undefined> {
    const { signal, reportFailure } = this.#host
    return shared(this.#userIds, peer, async () => {
      for (
        let attempts = 0, failures = 0;
        failures < LOOKUP_ATTEMPTS_MAX && !signal.aborted;
        attempts++
      ) {
        try {
          return await this.#users.userIdOf(peer)
        } catch (error) {
          reportFailure("looking up a peer's user")(error)
          if (!this.#isOffline()) failures++
          // The client has closed.
          await sleep(backoffMs(attempts, RETRY_MS, RETRY_MAX_MS), signal).catch(() => {})
        }
      }
      return undefined
    })
  }
}

function shared<Key, Value>(
  pending: Map<Key, Promise<Value>>,
  key: Key,
  load: () => Promise<Value>,
) {
  const promise = pending.get(key) ?? load().finally(() => pending.delete(key))
  pending.set(key, promise)
  return promise
}
