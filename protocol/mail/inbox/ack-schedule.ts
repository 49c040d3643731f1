// Decides when the inbox puts an acknowledgement into a sender's mailbox.
//
// An acknowledgement covers a whole *sequence* (the numbered messages from one sender at one
// priority), so each sequence has at most one pending. It first waits a moment, in which a direct
// link may deliver it. It is then mailed with a request to the edge, and retried with backoff.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Rate } from '../../core/base/token-bucket.ts'
import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import { BucketTable } from '../../core/edge/rate-limit/bucket-table.ts'
import { MAIL_ACK_DELAY_MS, MAIL_PEERS_MAX } from '../limits.ts'
import type { InboxSequence } from './types.ts'

const ACK_RETRY_MAX_MS = HOUR_MS
const IN_FLIGHT = 'in-flight'

/**
 * Messages over a link cost their sender nothing, while each acknowledgement that we mail costs us
 * an envelope. We therefore limit these for each peer, to a burst and then one per hour.
 *
 * A sender that gets no acknowledgement resends its messages through our mailbox, and the
 * acknowledgement for those is exempt from the limit.
 */
const LINK_ACK_RATE: Rate = { burst: 8, perSecond: 1_000 / HOUR_MS }

interface PendingAck {
  /** When to mail it, or `IN_FLIGHT` while the request that mails it is running. */
  mailAtMs: number | typeof IN_FLIGHT
  attempts: number
}

export class AckSchedule {
  readonly #pending = new Map<InboxSequence, PendingAck>()
  readonly #exemptSequences = new WeakSet<InboxSequence>()
  readonly #buckets = new BucketTable(MAIL_PEERS_MAX)

  get wakeAtMs(): number {
    let atMs = NEVER
    for (const { mailAtMs } of this.#pending.values()) {
      if (mailAtMs !== IN_FLIGHT) {
        atMs = Math.min(atMs, mailAtMs)
      }
    }

    return atMs
  }

  /** Returns the sequences that have a pending acknowledgement. */
  sequences(): Iterable<InboxSequence> {
    return this.#pending.keys()
  }

  has(sequence: InboxSequence): boolean {
    return this.#pending.has(sequence)
  }

  /** Adds an acknowledgement that was pending before a restart. It is due at once. */
  restore(sequence: InboxSequence): void {
    this.#pending.set(sequence, { mailAtMs: 0, attempts: 0 })
  }

  /** Call this when a sequence has changed. A request in flight or a backoff keeps its timing. */
  schedule(sequence: InboxSequence, nowMs: number): void {
    const pending = this.#pending.get(sequence)
    const mailAtMs = nowMs + MAIL_ACK_DELAY_MS

    if (pending === undefined) {
      this.#pending.set(sequence, { mailAtMs, attempts: 0 })
    } else if (pending.attempts === 0 && pending.mailAtMs !== IN_FLIGHT) {
      // The rate limit may have postponed the pending acknowledgement. The new change may be exempt
      // from that limit, so we bring the time forward and let `startDue` check again.
      pending.mailAtMs = Math.min(pending.mailAtMs, mailAtMs)
    }
  }

  /** Lets the next acknowledgement skip the rate limit, because it answers a mailed message. */
  exemptFromRateLimit(sequence: InboxSequence): void {
    this.#exemptSequences.add(sequence)
  }

  /**
   * Returns the sequences whose acknowledgement should be mailed now, and counts those as in
   * flight. `isUrgent` skips the delay and the backoff, but not the rate limit.
   */
  startDue(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): InboxSequence[] {
    const started: InboxSequence[] = []

    for (const [sequence, pending] of this.#pending) {
      const isDue = pending.mailAtMs !== IN_FLIGHT && (isUrgent || pending.mailAtMs <= nowMs)
      if (!isDue) {
        continue
      }

      const waitMs = this.#takeTokenOrWaitMs(sequence, pending, nowMs)
      if (waitMs > 0) {
        pending.mailAtMs = nowMs + waitMs
        continue
      }

      pending.mailAtMs = IN_FLIGHT
      pending.attempts += 1
      started.push(sequence)
    }

    return started
  }

  /** Call this when a request has ended, and the acknowledgement is still pending. */
  retryLater(sequence: InboxSequence, nowMs: number): void {
    const pending = this.#pending.get(sequence)
    if (pending !== undefined) {
      pending.mailAtMs = nowMs + backoffMs(pending.attempts, MAIL_ACK_DELAY_MS, ACK_RETRY_MAX_MS)
    }
  }

  /**
   * Call this when the sender has confirmed an older acknowledgement, and so is likely to confirm
   * the latest one too. Resets the backoff, and waits at least the usual delay from now.
   */
  postpone(sequence: InboxSequence, nowMs: number): void {
    const pending = this.#pending.get(sequence)
    if (pending === undefined) {
      return
    }

    pending.attempts = 0
    if (pending.mailAtMs !== IN_FLIGHT) {
      pending.mailAtMs = Math.max(pending.mailAtMs, nowMs + MAIL_ACK_DELAY_MS)
    }
  }

  delete(sequence: InboxSequence): void {
    this.#pending.delete(sequence)
  }

  /** Applies the rate limit. Returns 0 if the acknowledgement may be mailed now. */
  #takeTokenOrWaitMs(sequence: InboxSequence, pending: PendingAck, nowMs: number): number {
    // An exemption is valid only once.
    if (this.#exemptSequences.has(sequence)) {
      this.#exemptSequences.delete(sequence)
      return 0
    }

    // A retry is free, because its first attempt was already counted.
    if (pending.attempts > 0) {
      return 0
    }

    return this.#buckets.takeOrWaitMs(sequence.from, LINK_ACK_RATE, nowMs)
  }
}
