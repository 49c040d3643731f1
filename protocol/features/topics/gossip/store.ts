// Tracks the messages that a subscriber has seen, and caches recent ones for its neighbours. Times
// are on the edge's clock.
//
// A message id consists of the id of its publisher's certificate and the low 32 bits of its
// timestamp. `messageTimeMs` restores the other bits from any nearby time.
//
// An id is remembered until a copy of the message would be rejected as stale. After that, we store
// only a *high-water mark* for each certificate, the newest timestamp among its forgotten messages.
// We may have seen any of its messages up to that mark, and so we deliver none of them again. This
// way, a clock that jumps ahead and is then corrected cannot cause a second delivery.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { extractCertificateId, messageTimeMs, type TopicMessage } from '../message.ts'
import { AGE_MAX_MS, AHEAD_MAX_MS } from './limits.ts'

/** Maximum number of recent message ids that are announced to a new neighbour. */
const CATCH_UP_IDS_MAX = 256

/**
 * Maximum number of certificates that have their own high-water mark. Beyond this limit, the least
 * recently used ones share a single mark.
 */
const HIGH_WATER_MARKS_MAX = 10_000

/**
 * We remember this many unacceptable messages, so as not to confirm them to their publishers. A
 * publisher asks until its call times out, and by default cannot send more than this in that time.
 */
const UNACCEPTABLE_IDS_MAX = 4_096

/** Stale ids are removed this often. The value only trades memory against the time for a sweep. */
const SWEEP_INTERVAL_MS = AHEAD_MAX_MS

export class MessageStore {
  readonly #seenIds = new Set<string>()
  /** Messages that were seen but not delivered, for example because they fail the schema. */
  readonly #unacceptableIds = new BoundedMap<string, true>(UNACCEPTABLE_IDS_MAX)
  readonly #highWaterMsByCertificate = new BoundedMap<string, number>(
    HIGH_WATER_MARKS_MAX,
    (evictedMs) => {
      this.#sharedHighWaterMs = Math.max(evictedMs, this.#sharedHighWaterMs ?? evictedMs)
    },
  )
  /** The high-water mark that the evicted certificates share. */
  #sharedHighWaterMs: number | undefined
  /** The cached messages, oldest first. */
  readonly #cached = new Map<string, TopicMessage>()
  readonly #bytesMax: number
  #cachedBytes = 0
  #sweptAtMs = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Returns true if we have seen the message, or can no longer rule that out. */
  mayHaveSeen(id: string): boolean {
    if (this.#seenIds.has(id)) {
      return true
    }

    const highWaterMs =
      this.#highWaterMsByCertificate.get(extractCertificateId(id)) ?? this.#sharedHighWaterMs
    return highWaterMs !== undefined && messageTimeMs(id, highWaterMs) <= highWaterMs
  }

  /** Returns true only if we know for certain that we have seen the message. */
  hasSeen(id: string): boolean {
    // A certificate's mark is the timestamp of a message that we have seen.
    const highWaterMs = this.#highWaterMsByCertificate.get(extractCertificateId(id))
    const isAtMark = highWaterMs !== undefined && messageTimeMs(id, highWaterMs) === highWaterMs
    return this.#seenIds.has(id) || isAtMark
  }

  /** Returns true if we can tell the message's publisher that we need no further copy of it. */
  mayConfirm(id: string): boolean {
    return this.mayHaveSeen(id) && !this.#unacceptableIds.has(id)
  }

  getCached(id: string): TopicMessage | undefined {
    return this.#cached.get(id)
  }

  /** Marks a message as seen, and occasionally forgets the ids that have become stale. */
  markSeen(id: string, edgeMs: number): void {
    this.#seenIds.add(id)

    // The difference is absolute, because our estimate of the edge's clock can also move backwards.
    if (Math.abs(edgeMs - this.#sweptAtMs) < SWEEP_INTERVAL_MS) {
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

    const certificateId = extractCertificateId(id)
    const previousMs = this.#highWaterMsByCertificate.get(certificateId) ?? timeMs
    this.#highWaterMsByCertificate.set(certificateId, Math.max(timeMs, previousMs))
  }

  #uncache(id: string): void {
    this.#cachedBytes -= this.#cached.get(id)?.bytes.length ?? 0
    this.#cached.delete(id)
  }
}
