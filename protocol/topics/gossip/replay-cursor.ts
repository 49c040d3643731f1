// Tracks from which time a subscriber must ask a topic's *relay* (the Durable Object that
// distributes it) to replay messages after a reconnect. A socket delivers in order, so each message
// or pong proves that we have received everything that the relay wrote before it.
//
// All times are on the edge's clock. The *welcome* is the relay's first frame on each socket.

import { CLOCK_ERROR_MS } from './limits.ts'

const LONG_AGO = Number.NEGATIVE_INFINITY

export class ReplayCursor {
  #expectedSinceMs: number
  #welcomeMs: number
  /** We have received everything that the relay wrote up to this time. */
  #receivedUpToMs: number
  /** When we sent the last ping that the relay has answered. */
  #pingMs = LONG_AGO

  constructor(firstWelcomeMs: number) {
    this.#expectedSinceMs = firstWelcomeMs
    this.#welcomeMs = firstWelcomeMs
    this.#receivedUpToMs = firstWelcomeMs
  }

  /** Earlier messages predate the subscription, or their loss has already been reported. */
  get expectedSinceMs(): number {
    return this.#expectedSinceMs
  }

  /** The time from which to request a replay. */
  get replayFromMs(): number {
    // The margin allows for reconnecting to a different relay object, which may have received a
    // message earlier than the previous object did.
    return Math.floor(Math.max(this.#expectedSinceMs, this.#receivedUpToMs - CLOCK_ERROR_MS))
  }

  recordMessage(sentAtMs: number): void {
    this.#receivedUpToMs = Math.max(this.#receivedUpToMs, sentAtMs)
  }

  recordPong(pingedAtMs: number): void {
    this.#pingMs = pingedAtMs
  }

  /** `clockAdjustmentMs` is negative if the welcome has set our estimate of the clock back. */
  onReconnected(welcomeMs: number, clockAdjustmentMs: number): void {
    // We timed the ping with the old estimate. If that was ahead, so is the ping's time.
    const aheadByMs = Math.max(0, -clockAdjustmentMs)
    this.#receivedUpToMs = Math.max(this.#receivedUpToMs, this.#pingMs - aheadByMs)
    this.#pingMs = LONG_AGO
    this.#welcomeMs = welcomeMs
  }

  /** The relay has stated the welcome's time itself, so that replaces even a later estimate. */
  onReplayEnded(): void {
    this.#receivedUpToMs = this.#welcomeMs
  }

  /** Stops expecting the messages from before the latest welcome. */
  skipOutage(): void {
    this.#expectedSinceMs = this.#welcomeMs
  }
}
