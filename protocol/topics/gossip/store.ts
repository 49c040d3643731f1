// Tracks the messages that a subscriber has seen, and caches recent ones for its neighbours. Times
// are on the edge's clock.
//
// An id is remembered until a copy of the message would be rejected as stale. After that, we store
// only a high-water mark for each publisher session, which is the newest timestamp among its
// expired ids. All of the session's messages up to that mark count as seen. This way, a clock that
// jumps ahead and is then corrected cannot cause a second delivery.
//
// A *session* is the lifetime of one publisher key. A message id consists of its session and the
// low 32 bits of its timestamp. `messageTimeMs` restores the other bits from any nearby time.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { messageSession, messageTimeMs, type TopicMessage } from '../message.ts'
import { AGE_MAX_MS, AHEAD_MAX_MS } from './limits.ts'

/** Maximum number of recent message ids that are announced to a new neighbour. */
const CATCH_UP_IDS_MAX = 256

/**
 * Maximum number of sessions that have their own high-water mark. Beyond this limit, the least
 * recently active sessions share a single mark.
 */
const SESSIONS_MAX = 10_000

/**
 * How many ids of unacceptable messages are remembered. At the highest publishing rate, this covers
 * the default timeout of `send`.
 */
const UNACCEPTABLE_IDS_MAX = 4_096

export class MessageStore {
  readonly #seenIds = new Set<string>()
  /** Messages that were seen but not delivered, for example because they fail the schema. */
  readonly #unacceptableIds = new BoundedMap<string, true>(UNACCEPTABLE_IDS_MAX)
  /** The high-water mark of each session. */
  readonly #forgottenUpToMs = new BoundedMap<string, number>(SESSIONS_MAX, (evictedMs) => {
    this.#othersForgottenUpToMs = Math.max(evictedMs, this.#othersForgottenUpToMs ?? evictedMs)
  })
  /** The mark that the evicted sessions share. */
  #othersForgottenUpToMs: number | undefined
  /** The cached messages, oldest first. */
  readonly #cached = new Map<string, TopicMessage>()
  readonly #bytesMax: number
  #cachedBytes = 0
  #sweptAtMs = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Returns true if we have seen the message, or can no longer rule that out. */
  has(id: string): boolean {
    if (this.#seenIds.has(id)) {
      return true
    }

    const upToMs = this.#forgottenUpToMs.get(messageSession(id)) ?? this.#othersForgottenUpToMs
    return upToMs !== undefined && messageTimeMs(id, upToMs) <= upToMs
  }

  /**
   * Returns true only if we know that we have seen the message. `has` is also true for any id below
   * a high-water mark, which we may or may not have seen.
   */
  hasCertainly(id: string): boolean {
    // A session's mark is the timestamp of a message that we have seen.
    const upToMs = this.#forgottenUpToMs.get(messageSession(id))
    const isAtMark = upToMs !== undefined && messageTimeMs(id, upToMs) === upToMs
    return this.#seenIds.has(id) || isAtMark
  }

  /** Like `has`, but false for a message that was marked as unacceptable. */
  hasValid(id: string): boolean {
    return this.has(id) && !this.#unacceptableIds.has(id)
  }

  get(id: string): TopicMessage | undefined {
    return this.#cached.get(id)
  }

  /** Marks a message as seen, and occasionally forgets the ids that have become stale. */
  markSeen(id: string, edgeMs: number): void {
    this.#seenIds.add(id)

    // We sweep at most once in `AHEAD_MAX_MS`. The difference is absolute, because our estimate of
    // the edge's clock can also move backwards.
    if (Math.abs(edgeMs - this.#sweptAtMs) < AHEAD_MAX_MS) {
      return
    }

    this.#sweptAtMs = edgeMs

    for (const seenId of this.#seenIds) {
      const timeMs = messageTimeMs(seenId, edgeMs)
      if (edgeMs - timeMs > AGE_MAX_MS) {
        this.#forget(seenId, timeMs)
      }
    }
  }

  markUnacceptable(id: string): void {
    this.#unacceptableIds.set(id, true)
  }

  /** Adds the message to the cache. Returns false if it was already there. */
  cache(message: TopicMessage): boolean {
    if (this.#cached.has(message.id)) {
      return false
    }

    this.#cached.set(message.id, message)
    this.#cachedBytes += message.bytes.length

    while (this.#cachedBytes > this.#bytesMax) {
      this.#uncache(this.#cached.keys().next().value as string)
    }

    return true
  }

  recentIds(): string[] {
    return [...this.#cached.keys()].slice(-CATCH_UP_IDS_MAX)
  }

  #forget(id: string, timeMs: number): void {
    this.#seenIds.delete(id)
    this.#uncache(id)

    const session = messageSession(id)
    const previousMs = this.#forgottenUpToMs.get(session) ?? timeMs
    this.#forgottenUpToMs.set(session, Math.max(timeMs, previousMs))
  }

  #uncache(id: string): void {
    this.#cachedBytes -= this.#cached.get(id)?.bytes.length ?? 0
    this.#cached.delete(id)
  }
}
