// Tracks from which time a subscriber must ask a topic's *relay* (the Durable Object that
// distributes it) to replay messages after a reconnect. A socket delivers in order, so each message
// or pong proves that we have received everything that the relay wrote before it.
//
// All times are on the edge's clock. The *welcome* is the relay's first frame on each socket.

import { LONG_AGO } from '../../core/base/units.ts'
import { CLOCK_ERROR_MS } from './limits.ts'

export class ReplayCursor {
  #expectedSinceMs: number
  #latestWelcomeMs: number
  /** We have received everything that the relay wrote up to this time. */
  #receivedUpToMs: number
  /**
   * When we sent the last ping that the relay has answered. This is only our estimate of the edge's
   * time, so it counts towards `#receivedUpToMs` only once the next welcome has corrected it.
   */
  #answeredPingMs = LONG_AGO

  constructor(firstWelcomeMs: number) {
    this.#expectedSinceMs = firstWelcomeMs
    this.#latestWelcomeMs = firstWelcomeMs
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
    this.#answeredPingMs = pingedAtMs
  }

  /** `clockAdjustmentMs` is negative if the welcome has set our estimate of the clock back. */
  onReconnected(welcomeMs: number, clockAdjustmentMs: number): void {
    // We timed the ping with the old estimate. If that was ahead, so is the ping's time.
    const aheadByMs = Math.max(0, -clockAdjustmentMs)
    this.#receivedUpToMs = Math.max(this.#receivedUpToMs, this.#answeredPingMs - aheadByMs)
    this.#answeredPingMs = LONG_AGO
    this.#latestWelcomeMs = welcomeMs
  }

  /**
   * The replay has brought us up to the welcome. That time comes from the relay itself, so it
   * replaces our estimate even if the estimate is later.
   */
  onReplayEnded(): void {
    this.#receivedUpToMs = this.#latestWelcomeMs
  }

  /** Stops expecting the messages from before the latest welcome. */
  skipOutage(): void {
    this.#expectedSinceMs = this.#latestWelcomeMs
  }
}
