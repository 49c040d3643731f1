// Decides when a subscriber must tell its application that messages may have been lost. There are
// two sources of evidence.
//
// The first source is the relay. After a reconnect we request a replay of what we lack, and the
// relay answers `missed` if its log does not reach back that far. It also sends `missed` when it
// withholds a message from us, or when it learns that messages from another relay object were lost.
// This covers every message whose `send` resolved, because `send` waits for the relay to accept its
// message.
//
// The second source is the publishers. Each message names its predecessor, so we can detect a gap
// even if the edge withholds a message. We give the relay and the neighbours some time to fill a
// gap before we report it.
//
// A time with `edge` in its name is on the edge's clock, and all others are on the local clock.

import { LONG_AGO, NEVER } from '../../../core/base/units.ts'
import { REPLAY_MS } from '../limits.ts'
import { CLOCK_ERROR_MS } from './limits.ts'
import { type Emit, RELAY } from './types.ts'

/**
 * How long the relay and the neighbours have to deliver a missing message before the subscriber
 * emits `missed`.
 */
export const REPAIR_MS = 10_000
/**
 * Maximum number of missing messages that a subscriber waits for at once. Beyond this limit, the
 * subscriber emits `missed`.
 */
const MISSING_IDS_MAX = 2_000

/**
 * Maximum amount by which an honest publisher's timestamps run ahead of the edge's clock. This
 * margin prevents a message sent just before we subscribed from counting as a gap.
 */
const TIMESTAMP_LEAD_MS = 1_000

/** Minimum interval between events while a cause of loss, such as a slow connection, persists. */
const MISSED_EVERY_MS = 5_000

export class Continuity {
  readonly #emit: Emit
  /** When the next `missed` event is due, and the earliest time at which it is allowed. */
  #reportAtMs = NEVER
  #mayReportAtMs = Number.NEGATIVE_INFINITY
  /** Undefined until the first welcome. */
  #cursor: ReplayCursor | undefined
  #relayState: 'interrupted' | 'replaying' | 'live' = 'interrupted'
  /** When the relay last became live. */
  #liveSinceMs = 0
  /** True from a switch to another edge until that edge's welcome. */
  #hasSwitchedEdge = false
  /**
   * The ids of messages that we know to be missing, oldest first, each with the time at which we
   * noticed the gap.
   */
  readonly #missing = new Map<string, number>()

  constructor(emit: Emit) {
    this.#emit = emit
  }

  /** True while the relay's socket is open and its replay has ended. */
  get isLive(): boolean {
    return this.#relayState === 'live'
  }

  get wakeAtMs(): number {
    if (this.#missing.size === 0) {
      return this.#reportAtMs
    }

    const oldestGapAtMs = this.#missing.values().next().value as number

    return Math.min(this.#reportAtMs, this.#giveUpAtMs(oldestGapAtMs))
  }

  /** Returns when we stop waiting for a message that has been missing since `gapAtMs`. */
  #giveUpAtMs(gapAtMs: number): number {
    // Until the relay is live again, its replay can still fill the gap, but only for this long.
    const replayableUntilMs = gapAtMs + REPLAY_MS
    if (!this.isLive) {
      return replayableUntilMs
    }

    const waitingSinceMs = Math.max(gapAtMs, this.#liveSinceMs)
    return Math.min(waitingSinceMs + REPAIR_MS, replayableUntilMs)
  }

  /**
   * Called when the relay has accepted our socket. After a reconnect, this requests a replay.
   * `clockAdjustmentMs` is how far this welcome has moved our estimate of the edge's clock.
   */
  onWelcome(edgeMs: number, clockAdjustmentMs: number, nowMs: number): void {
    const hasSwitchedEdge = this.#hasSwitchedEdge
    this.#hasSwitchedEdge = false

    // On the first welcome, there is nothing to replay.
    if (this.#cursor === undefined) {
      this.#cursor = new ReplayCursor(edgeMs)
      return this.#goLive(nowMs)
    }

    this.#cursor.onReconnected(edgeMs, clockAdjustmentMs)
    this.#relayState = 'replaying'

    const sinceMs = this.#cursor.replayFromMs
    this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'resume', sinceMs }] })

    // Another edge's relay cannot know what the previous one delivered, so we assume a loss.
    if (hasSwitchedEdge) {
      this.scheduleLossReport(nowMs)
    }
  }

  onReplayEnded(nowMs: number): void {
    this.#cursor?.onReplayEnded()
    this.#goLive(nowMs)
  }

  #goLive(nowMs: number): void {
    this.#relayState = 'live'
    this.#liveSinceMs = nowMs
  }

  /**
   * Called when the relay's socket closes, or when we have discarded a relayed message and need the
   * relay to replay it.
   */
  onInterrupted(): void {
    this.#relayState = 'interrupted'
  }

  /** Called when the client switches to another edge. */
  onEdgeSwitched(): void {
    this.#hasSwitchedEdge = true
  }

  /** Records that the relay delivered a message that was sent at `edgeMs`. */
  recordRelayedMessage(edgeMs: number): void {
    if (this.isLive) {
      this.#cursor?.recordMessage(edgeMs)
    }
  }

  /** Records that the relay answered a ping that we sent at `edgeMs`. */
  recordPong(edgeMs: number): void {
    if (this.isLive) {
      this.#cursor?.recordPong(edgeMs)
    }
  }

  /**
   * Called when a message names a predecessor that we have not seen. `id` identifies that
   * predecessor, and `edgeMs` is when it was sent.
   */
  expectPredecessor(id: string, edgeMs: number, nowMs: number): void {
    if (this.#cursor === undefined) {
      return
    }

    // An older message is no gap: it predates our subscription, or we have reported its loss.
    const shouldHaveArrived = edgeMs > this.#cursor.expectedSinceMs + TIMESTAMP_LEAD_MS
    if (shouldHaveArrived) {
      this.expect(id, nowMs)
    }
  }

  /** Marks a message as missing. A loss is reported unless the message arrives in time. */
  expect(id: string, nowMs: number): void {
    if (this.#missing.size >= MISSING_IDS_MAX) {
      this.scheduleLossReport(nowMs)
    } else if (!this.#missing.has(id)) {
      this.#missing.set(id, nowMs)
    }
  }

  markFound(id: string): void {
    this.#missing.delete(id)
  }

  /** Makes `wake` emit a `missed` event soon. */
  scheduleLossReport(nowMs: number): void {
    // This report covers the whole outage, so a later replay need not reach back before this
    // welcome.
    if (this.#relayState === 'replaying') {
      this.#cursor?.skipOutage()
    }

    this.#reportAtMs = Math.min(this.#reportAtMs, Math.max(nowMs, this.#mayReportAtMs))
  }

  /** Emits `missed` if a report is due, or a missing message has not arrived in time. */
  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) {
      return
    }

    // One `missed` event covers every loss that is known so far.
    this.#missing.clear()
    this.#reportAtMs = NEVER
    this.#mayReportAtMs = nowMs + MISSED_EVERY_MS
    this.#emit({ kind: 'missed' })
  }
}

/**
 * Tracks from which time we must ask for a replay after a reconnect. A socket delivers in order, so
 * each message or pong proves that we have received everything that the relay wrote before it. All
 * times are on the edge's clock.
 */
class ReplayCursor {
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
