// What the parts of mail share: the contexts of those that run in every tab and of those that run
// in the leader, and a few helpers.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue, sharePending, withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/features/users/directory.ts'
import type { Users } from '../features/users/index.ts'
import type { FeatureHost, RouterPort } from '../host/index.ts'
import type { MailState } from './keys/state.ts'
import type { Mailboxes } from './mailboxes/mailboxes.ts'
import type { DeviceLists } from './sending/device-lists.ts'
import type { EnvelopeWriter } from './sending/envelope-writer.ts'
import type { MailTabs } from './tabs/channel.ts'
import type { FromLeader, ToLeader } from './tabs/messages.ts'

interface CommonContext {
  readonly host: FeatureHost
  /** The feature `users`, which knows the keys of other users. */
  readonly users: Users
  /** Wraps `users` for the lookups whose callers must stay in order. */
  readonly userLookups: UserLookups
}

export interface TabContext extends CommonContext {
  /** Gives access to the application's channels in this tab. */
  readonly channels: RouterPort
  /** Reaches the other tabs of this device. */
  readonly tabs: MailTabs
  /** Sends a message to the leader, which may be this tab. */
  toLeader(message: ToLeader): void
}

export interface LeaderContext extends CommonContext {
  /** Our keys and sessions, and the storage. */
  readonly state: MailState
  /** Our own mailboxes, and through them the edges. */
  readonly mailboxes: Mailboxes
  /** Knows which devices each peer has. */
  readonly deviceLists: DeviceLists
  /** Puts mail into the mailboxes of peers. */
  readonly writer: EnvelopeWriter
  /** Notifies all tabs, including this one. */
  announce(message: FromLeader): void
  isBlocked(peer: PeerId): Promise<boolean>
  /** The leader's state in memory may be wrong, so this leader must be discarded. */
  onFatalError(problem: unknown): void
  /**
   * Starts a request once all changes so far are on disk. Reports it if it fails, and lets a
   * closing client wait for it.
   */
  startAfterCommit(request: () => Promise<unknown>): void
}

/**
 * True if this client is the backend, which only sends. It refuses all incoming mail, because
 * unread messages would fill its inbox and block the acknowledgements that it depends on. It has no
 * receipt listeners either, so its receipts are not stored.
 */
export function isSendOnly(users: Users): boolean {
  return users.userId === SERVER_USER_ID
}

// ---- looking up users ---------------------------------------------------------------------------

/**
 * How long a receipt waits for its user to be looked up. This is long enough for a slow lookup to
 * fall back on the user's pin.
 */
const USER_ID_WAIT_MS = 3_000

/**
 * Translates between users and peer ids. Concurrent calls for the same user or peer share one
 * promise, so the messages that wait for a lookup continue in their original order, and never wait
 * for the lookup of somebody else.
 */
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

// ---- keeping order ------------------------------------------------------------------------------

/** Runs tasks one at a time for each key, so that a slow peer holds up only its own messages. */
export class OrderedTasks {
  readonly #queues = new Map<string, SerialQueue>()

  async run<Result>(key: string, task: () => Promise<Result>): Promise<Result> {
    const queue = this.#queues.get(key) ?? new SerialQueue()
    this.#queues.set(key, queue)

    try {
      return await queue.run(task)
    } finally {
      if (queue.size === 0) {
        this.#queues.delete(key)
      }
    }
  }

  /** Resolves once the tasks that have been added so far, for any key, have settled. */
  settled(): Promise<unknown> {
    return Promise.all([...this.#queues.values()].map((queue) => queue.settled()))
  }
}
