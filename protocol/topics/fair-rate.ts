// A rate limit for a whole topic that cuts the busiest senders first.
//
// All senders share one token bucket. When it is empty, quiet senders may overdraw it by one more burst.
// A sender is quiet while it stays below half of an equal share. Busy senders wait until the debt is paid.

import { FULL, type Rate, take } from '../core/base/token-bucket.ts'

/** Above this, the sender that was silent longest is forgotten. */
const SENDERS_MAX = 4_096
/** A sender counts for the equal share this long after its last message. */
const ACTIVE_MS = 10_000
/** The messages that a quiet sender may send at once while the topic is at its limit. */
const QUIET_BURST = 10

interface Sender {
  readonly paidUntilMs: number
  readonly activeAtMs: number
}

export class FairRate {
  readonly #rate: Rate
  /** The sender that was silent longest comes first. */
  readonly #senders = new Map<string, Sender>()
  #paidUntilMs = FULL

  constructor(rate: Rate) {
    this.#rate = rate
  }

  /** Returns 0 if the message may pass, or how long the sender must wait. */
  take(sender: string, cost: number, nowMs: number): number {
    const { perSecond, burst } = this.#rate
    const isQuiet = this.#isQuiet(sender, cost, nowMs)
    const taken = take(this.#paidUntilMs, { perSecond, burst: isQuiet ? 2 * burst : burst }, cost, nowMs)
    if (!taken.ok) return taken.retryAfterMs
    this.#paidUntilMs = taken.paidUntilMs
    return 0
  }

  /** Counts a message that another object admitted. It leaves half of the overdraft to quiet senders here. */
  count(cost: number, nowMs: number): void {
    const { perSecond, burst } = this.#rate
    const taken = take(this.#paidUntilMs, { perSecond, burst: 1.5 * burst }, cost, nowMs)
    if (taken.ok) this.#paidUntilMs = taken.paidUntilMs
  }

  #isQuiet(name: string, cost: number, nowMs: number): boolean {
    const senders = this.#senders
    const before = senders.get(name)?.paidUntilMs ?? FULL
    senders.delete(name)
    for (const [oldest, { activeAtMs }] of senders) {
      if (nowMs - activeAtMs < ACTIVE_MS && senders.size < SENDERS_MAX) break
      senders.delete(oldest)
    }
    const share = { perSecond: this.#rate.perSecond / 2 / (senders.size + 1), burst: QUIET_BURST }
    const taken = take(before, share, cost, nowMs)
    senders.set(name, { paidUntilMs: taken.ok ? taken.paidUntilMs : before, activeAtMs: nowMs })
    return taken.ok
  }
}
