// When a topic is at its rate limit, its relay (a Durable Object) refuses unreliable messages
// first, but each refusal still costs a billed request. The outbox (outbox.ts) therefore passes our
// unreliable messages through this pacer, which slows them down after a refusal.
//
// Each refusal halves our rate, which then grows back. A faster publisher is refused more often, so
// all publishers tend towards the same rate. Only the newest message waits for its turn, so that
// the last position of a cursor is still sent.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { NEVER } from '../../core/base/units.ts'
import { messageCost, PUBLISH_RATE } from '../limits.ts'
import type { TopicMessage } from '../message.ts'

/**
 * The rate recovers quadratically: its square root grows by this much per second. Linear growth
 * would make a large audience overshoot the limit, and with exponential growth a slow publisher
 * would never catch up.
 */
const ROOT_GROWTH_PER_SECOND = 0.05
/** However busy the topic is, we send a message at least this often. */
const PAUSE_MAX_MS = 10_000
const PER_SECOND_MIN = 1_000 / PAUSE_MAX_MS

export class UnreliablePacer {
  /** The rate that the last refusal left us with. Undefined until there has been one. */
  #reduced: { readonly perSecond: number; readonly atMs: number } | undefined
  /**
   * The ids sent since the rate was last reduced, up to one burst of them. Only their refusal
   * reduces the rate again, because earlier messages say nothing about the new rate.
   */
  readonly #sentAtThisRate = new BoundedMap<string, true>(PUBLISH_RATE.burst)
  #pausedUntilMs = 0
  #waiting: TopicMessage | undefined

  get wakeAtMs(): number {
    return this.#waiting === undefined ? NEVER : this.#pausedUntilMs
  }

  /** Replaces the message that is waiting, if there is one. */
  offer(message: TopicMessage): void {
    this.#waiting = message
  }

  /** Returns the waiting message if it may be sent now. */
  takeDue(nowMs: number): TopicMessage | undefined {
    const message = this.#waiting
    if (message === undefined || nowMs < this.#pausedUntilMs) {
      return undefined
    }

    this.#waiting = undefined
    this.#sentAtThisRate.set(message.id, true)

    const perSecond = this.#perSecond(nowMs)
    if (perSecond < PUBLISH_RATE.perSecond) {
      this.#pausedUntilMs =
        nowMs + Math.min(PAUSE_MAX_MS, (1_000 * messageCost(message)) / perSecond)
    }

    return message
  }

  /** Records that the relay refused a message because of the topic's rate limit. */
  recordRefusal(id: string, nowMs: number): void {
    if (!this.#sentAtThisRate.has(id)) {
      return
    }

    const perSecond = Math.max(this.#perSecond(nowMs) / 2, PER_SECOND_MIN)
    this.#reduced = { perSecond, atMs: nowMs }
    this.#sentAtThisRate.clear()
  }

  #perSecond(nowMs: number): number {
    if (this.#reduced === undefined) {
      return PUBLISH_RATE.perSecond
    }

    const seconds = (nowMs - this.#reduced.atMs) / 1_000
    const root = Math.sqrt(this.#reduced.perSecond) + ROOT_GROWTH_PER_SECOND * seconds
    return Math.min(PUBLISH_RATE.perSecond, root ** 2)
  }
}
