// Decides when the inbox puts an acknowledgement into a sender's mailbox.
//
// An acknowledgement covers a whole *stream* (the numbered messages from one sender at one
// priority), so each stream has at most one pending. It first waits a moment, in which a direct
// link may deliver it. It is then mailed, and retried with backoff.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Rate } from '../../core/base/token-bucket.ts'
import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import { BucketTable } from '../../core/edge/rate-limit/bucket-table.ts'
import { MAIL_ACK_DELAY_MS, MAIL_PEERS_MAX } from '../limits.ts'
import type { InboxStream } from './types.ts'

const ACK_RETRY_MAX_MS = HOUR_MS

/**
 * Limits how often we mail a peer an acknowledgement for messages that came over a link. Such
 * messages cost the peer nothing, while each mailed acknowledgement costs us an envelope. If the
 * limit keeps a sender from getting one, it resends the messages through our mailbox, and the
 * acknowledgement for those is exempt from the limit.
 */
const LINK_ACK_RATE: Rate = { burst: 8, perSecond: 1_000 / HOUR_MS }

/** An acknowledgement has no deadline while its request is in flight. */
const IN_FLIGHT = NEVER

interface PendingAck {
  mailAtMs: number
  attempts: number
}

const isInFlight = ({ mailAtMs }: PendingAck) => mailAtMs === IN_FLIGHT

export class AckSchedule {
  readonly #pending = new Map<InboxStream, PendingAck>()
  readonly #exemptStreams = new WeakSet<InboxStream>()
  readonly #buckets = new BucketTable(MAIL_PEERS_MAX)

  get wakeAtMs(): number {
    let atMs = NEVER
    for (const { mailAtMs } of this.#pending.values()) {
      atMs = Math.min(atMs, mailAtMs)
    }

    return atMs
  }

  /** Returns the streams that have a pending acknowledgement. */
  streams(): Iterable<InboxStream> {
    return this.#pending.keys()
  }

  has(stream: InboxStream): boolean {
    return this.#pending.has(stream)
  }

  /** Adds an acknowledgement that was pending before a restart. It is due at once. */
  restore(stream: InboxStream): void {
    this.#pending.set(stream, { mailAtMs: 0, attempts: 0 })
  }

  /** Call this when a stream has changed. A request in flight or a backoff keeps its timing. */
  schedule(stream: InboxStream, nowMs: number): void {
    const pending = this.#pending.get(stream)
    const mailAtMs = nowMs + MAIL_ACK_DELAY_MS

    if (pending === undefined) {
      this.#pending.set(stream, { mailAtMs, attempts: 0 })
    } else if (pending.attempts === 0 && !isInFlight(pending)) {
      // The rate limit may have postponed the pending acknowledgement. The new change may be exempt
      // from that limit, so we bring the time forward and let `startDue` check again.
      pending.mailAtMs = Math.min(pending.mailAtMs, mailAtMs)
    }
  }

  /** Lets the next acknowledgement skip the rate limit, because it answers a mailed message. */
  exemptFromRateLimit(stream: InboxStream): void {
    this.#exemptStreams.add(stream)
  }

  /**
   * Returns the streams whose acknowledgement should be mailed now, and counts those as in flight.
   * `isUrgent` skips the delay and the backoff, but not the rate limit.
   */
  startDue(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): InboxStream[] {
    const started: InboxStream[] = []

    for (const [stream, pending] of this.#pending) {
      const isDue = pending.mailAtMs <= nowMs || (isUrgent && !isInFlight(pending))
      if (!isDue) {
        continue
      }

      const waitMs = this.#takeTokenOrWaitMs(stream, pending, nowMs)
      if (waitMs > 0) {
        pending.mailAtMs = nowMs + waitMs
        continue
      }

      pending.mailAtMs = IN_FLIGHT
      pending.attempts += 1
      started.push(stream)
    }

    return started
  }

  /** Call this when a request has ended, and the acknowledgement is still pending. */
  retryLater(stream: InboxStream, nowMs: number): void {
    const pending = this.#pending.get(stream)
    if (pending !== undefined) {
      pending.mailAtMs = nowMs + backoffMs(pending.attempts, MAIL_ACK_DELAY_MS, ACK_RETRY_MAX_MS)
    }
  }

  /** Resets the backoff, and waits at least the usual delay from now. */
  postpone(stream: InboxStream, nowMs: number): void {
    const pending = this.#pending.get(stream)
    if (pending !== undefined) {
      pending.attempts = 0
      pending.mailAtMs = Math.max(pending.mailAtMs, nowMs + MAIL_ACK_DELAY_MS)
    }
  }

  delete(stream: InboxStream): void {
    this.#pending.delete(stream)
  }

  /** Applies the rate limit. A retry is free, because its first attempt was already counted. */
  #takeTokenOrWaitMs(stream: InboxStream, pending: PendingAck, nowMs: number): number {
    const isExempt = this.#exemptStreams.delete(stream)
    const isRetry = pending.attempts > 0

    return isExempt || isRetry ? 0 : this.#buckets.takeOrWaitMs(stream.from, LINK_ACK_RATE, nowMs)
  }
}
