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

import { type Rate, RateLimiter, type TakeResult } from '../../core/base/token-bucket.ts'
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
/** How far the shared bucket may be overdrawn, in bursts. */
const OVERDRAFT = { none: 0, forwarded: 0.5, quiet: 1 } as const

interface Sender {
  /** The sender's own token bucket, which only decides whether it counts as quiet. */
  readonly limiter: RateLimiter
  readonly activeAtMs: number
}

export class FairRate {
  readonly #rate: Rate
  /** Ordered from least to most recently active. */
  readonly #senders = new Map<string, Sender>()
  readonly #sharedLimiter = new RateLimiter()

  constructor(rate: Rate) {
    this.#rate = rate
  }

  /** Charges for a message, or says how long its sender must wait. */
  take(sender: string, message: Reliability, cost: number, nowMs: number): TakeResult {
    if (!message.isReliable) {
      return this.#chargeShared(message, cost, OVERDRAFT.none, nowMs)
    }

    // Even a message that is then refused counts towards making its sender busy.
    const isQuiet = this.#chargeQuietShare(sender, cost, nowMs)
    return this.#chargeShared(message, cost, isQuiet ? OVERDRAFT.quiet : OVERDRAFT.none, nowMs)
  }

  /**
   * Charges for a message that another of the topic's Durable Objects has admitted. Such messages
   * can use only half of the overdraft, so that the rest remains for our own quiet senders. Beyond
   * that, they pass without being charged.
   */
  chargeForwarded(message: Reliability, cost: number, nowMs: number): void {
    this.#chargeShared(message, cost, OVERDRAFT.forwarded, nowMs)
  }

  /** The limiter stores only how much has been used, so a larger burst acts as an overdraft. */
  #chargeShared(message: Reliability, cost: number, overdraft: number, nowMs: number): TakeResult {
    // For an unreliable message, `rateFor` halves the burst.
    const { perSecond, burst } = rateFor(this.#rate, message)
    return this.#sharedLimiter.take({ perSecond, burst: (1 + overdraft) * burst }, cost, nowMs)
  }

  /** Charges the sender's own bucket, and returns true if it is within half of its fair share. */
  #chargeQuietShare(sender: string, cost: number, nowMs: number): boolean {
    const limiter = this.#senders.get(sender)?.limiter ?? new RateLimiter()

    // Adding the sender again moves it to the end of the map.
    this.#senders.delete(sender)
    this.#forgetInactiveSenders(nowMs)
    this.#senders.set(sender, { limiter, activeAtMs: nowMs })

    const fairShare = this.#rate.perSecond / this.#senders.size
    return limiter.take({ perSecond: fairShare / 2, burst: QUIET_BURST }, cost, nowMs).ok
  }

  /** Also makes room for one more sender, if the map is full. */
  #forgetInactiveSenders(nowMs: number): void {
    for (const [sender, { activeAtMs }] of this.#senders) {
      if (nowMs - activeAtMs < ACTIVE_MS && this.#senders.size < SENDERS_MAX) {
        break
      }

      this.#senders.delete(sender)
    }
  }
}
