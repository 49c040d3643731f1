// A topic-wide rate limit that throttles the busiest senders first. The topic's Durable Objects
// apply it to published messages, and each subscriber to the messages that it gets from other
// subscribers.
//
// All senders share one token bucket. When the bucket is empty, quiet senders may overdraw it by
// one extra burst, while busy senders must wait until the debt is repaid. A sender counts as quiet
// while it uses less than half of its fair share.
//
// Unreliable messages are refused first. They never empty the bucket, and they do not make their
// sender count as busy.
//
// A bucket is stored as one number, `paidUntilMs`: the time at which it will be full again.

import { FULL, type Rate, take } from '../core/base/token-bucket.ts'
import { rateFor } from './limits.ts'
import type { MessageFlags } from './message.ts'

type Reliability = Pick<MessageFlags, 'isReliable'>

/** Maximum number of tracked senders. Beyond that, the least recently active one is evicted. */
const SENDERS_MAX = 4_096
/**
 * A sender counts as active for this long after its last message. The rate is divided among active
 * senders to get the fair share.
 */
const ACTIVE_MS = 10_000
/** How many messages a quiet sender may send in a burst while the topic is at its limit. */
const QUIET_BURST = 10

interface Sender {
  /** The sender's own token bucket, which only decides whether it counts as quiet. */
  readonly paidUntilMs: number
  readonly activeAtMs: number
}

export class FairRate {
  readonly #rate: Rate
  /** Ordered from least to most recently active. */
  readonly #senders = new Map<string, Sender>()
  /** The token bucket that all senders share. */
  #paidUntilMs = FULL

  constructor(rate: Rate) {
    this.#rate = rate
  }

  /**
   * Returns 0 if the message is allowed, and otherwise the number of milliseconds that the sender
   * must wait.
   */
  take(sender: string, message: Reliability, cost: number, nowMs: number): number {
    // For an unreliable message, `rateFor` halves the burst.
    const { perSecond, burst } = rateFor(this.#rate, message)
    const isQuiet = message.isReliable && this.#chargeQuietShare(sender, cost, nowMs)
    const rate = { perSecond, burst: isQuiet ? 2 * burst : burst }

    const charge = take(this.#paidUntilMs, rate, cost, nowMs)
    if (!charge.ok) {
      return charge.retryAfterMs
    }

    this.#paidUntilMs = charge.paidUntilMs
    return 0
  }

  /**
   * Charges for a message that another of the topic's Durable Objects has admitted. Such messages
   * can use only half of the extra burst, so that the rest remains for our own quiet senders.
   */
  chargeForwarded(message: Reliability, cost: number, nowMs: number): void {
    const { perSecond, burst } = rateFor(this.#rate, message)
    const charge = take(this.#paidUntilMs, { perSecond, burst: 1.5 * burst }, cost, nowMs)
    if (charge.ok) {
      this.#paidUntilMs = charge.paidUntilMs
    }
  }

  /** Charges the sender's own bucket, and returns true if it is within half of its fair share. */
  #chargeQuietShare(sender: string, cost: number, nowMs: number): boolean {
    const senders = this.#senders
    const paidUntilMs = senders.get(sender)?.paidUntilMs ?? FULL
    senders.delete(sender)

    // Forget the senders that are no longer active.
    for (const [oldest, { activeAtMs }] of senders) {
      if (nowMs - activeAtMs < ACTIVE_MS && senders.size < SENDERS_MAX) {
        break
      }

      senders.delete(oldest)
    }

    const activeCount = senders.size + 1 // This sender is not in the map at the moment.
    const share = { perSecond: this.#rate.perSecond / 2 / activeCount, burst: QUIET_BURST }
    const charge = take(paidUntilMs, share, cost, nowMs)
    senders.set(sender, {
      paidUntilMs: charge.ok ? charge.paidUntilMs : paidUntilMs,
      activeAtMs: nowMs,
    })

    return charge.ok
  }
}
