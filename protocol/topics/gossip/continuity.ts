// Decides when a subscriber must tell its application that messages may have been lost. There are
// two sources of evidence.
//
// The first source is the *relay*, the Durable Object that distributes the topic. A socket delivers
// in order, so each message or pong proves that we have received everything the relay wrote before
// it. After a reconnect we request a replay from that point, and the relay answers `missed` if its
// log does not reach back that far. The relay also sends `missed` when it withholds a message from
// us, or when it learns that messages from another relay object were lost. This covers every
// message whose `send` resolved, because `send` waits for the relay to accept its message.
//
// The second source is the publishers. Each message contains the id of its publisher's previous
// reliable message, so we can detect a gap even if the edge withholds a message. We give the relay
// and the neighbours some time to fill a gap before we report it.
//
// A time with `edge` in its name is on the edge's clock, and all others are on the local clock. The
// *welcome* is the relay's first frame on each socket, and *neighbours* are the subscribers to
// which we have direct links.

import { NEVER } from '../../core/base/units.ts'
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
 * Minimum interval between `missed` events while a cause of loss, such as a slow connection,
 * persists.
 */
const MISSED_EVERY_MS = 5_000

/**
 * Maximum amount by which an honest publisher's timestamps run ahead of the edge's clock. This
 * margin prevents a message sent just before we subscribed from counting as a gap.
 */
const TIMESTAMP_LEAD_MS = 1_000

/** Earlier than any real time. */
const LONG_AGO = Number.NEGATIVE_INFINITY

export class Continuity {
  readonly #emit: Emit
  #relayState: 'interrupted' | 'replaying' | 'live' = 'interrupted'
  /** When the relay last finished a replay, or welcomed us for the first time. */
  #liveAtMs = NEVER
  /**
   * We expect every message from this time on. Earlier messages predate the subscription, or their
   * loss has already been reported.
   */
  #expectedSinceEdgeMs = NEVER
  /** When the latest welcome was sent. */
  #welcomeEdgeMs = NEVER
  /** We have received everything that the relay wrote up to this time. */
  #relayedUpToEdgeMs = LONG_AGO
  /** When we sent the last ping that the relay has answered. */
  #pingEdgeMs = LONG_AGO
  #hasSwitchedEdge = false
  /**
   * The ids of messages that we know to be missing, oldest first, each with the time at which we
   * noticed the gap.
   */
  readonly #missing = new Map<string, number>()
  /** When the next `missed` event is due, and when the last one was emitted. */
  #nextReportAtMs = NEVER
  #lastReportAtMs = LONG_AGO

  constructor(emit: Emit) {
    this.#emit = emit
  }

  /** True while the relay's socket is open and its replay has ended. */
  get isLive(): boolean {
    return this.#relayState === 'live'
  }

  get wakeAtMs(): number {
    if (this.#missing.size === 0) {
      return this.#nextReportAtMs
    }

    const oldestGapAtMs = this.#missing.values().next().value as number

    // While the relay is disconnected, wait longer, because its replay can still fill the gap.
    const repairedByMs = this.isLive ? Math.max(oldestGapAtMs, this.#liveAtMs) + REPAIR_MS : NEVER
    const replayableUntilMs = oldestGapAtMs + REPLAY_MS
    return Math.min(this.#nextReportAtMs, repairedByMs, replayableUntilMs)
  }

  /**
   * Called when the relay has accepted our socket. After a reconnect, this requests a replay.
   * `stepMs` is how far this welcome has moved our estimate of the edge's clock.
   */
  onWelcome(edgeMs: number, stepMs: number, nowMs: number): void {
    this.#welcomeEdgeMs = edgeMs

    // On the first welcome, there is nothing to replay.
    const isFirstWelcome = this.#expectedSinceEdgeMs === NEVER
    if (isFirstWelcome) {
      this.#expectedSinceEdgeMs = edgeMs
      this.#hasSwitchedEdge = false
      return this.onReplayEnded(nowMs)
    }

    // An answered ping proves that we had everything up to the time at which we sent it. If this
    // welcome has set our estimate of the edge's clock back, that time was too late by the same
    // amount, so we correct it.
    const correctedPingEdgeMs = this.#pingEdgeMs + Math.min(0, stepMs)
    this.#relayedUpToEdgeMs = Math.max(this.#relayedUpToEdgeMs, correctedPingEdgeMs)
    this.#pingEdgeMs = LONG_AGO
    this.#relayState = 'replaying'

    // The margin allows for reconnecting to a different relay object, which may have received a
    // message earlier than the previous object did.
    const replayFromEdgeMs = this.#relayedUpToEdgeMs - CLOCK_ERROR_MS
    const sinceMs = Math.floor(Math.max(this.#expectedSinceEdgeMs, replayFromEdgeMs))
    this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'resume', sinceMs }] })

    if (this.#hasSwitchedEdge) {
      this.reportLoss(nowMs)
    }

    this.#hasSwitchedEdge = false
  }

  /** Called when the replay has ended, so we have everything up to the latest welcome. */
  onReplayEnded(nowMs: number): void {
    this.#relayState = 'live'
    this.#liveAtMs = nowMs
    this.#relayedUpToEdgeMs = this.#welcomeEdgeMs
  }

  /**
   * Called when the relay's socket closes, or when we have discarded a relayed message and need the
   * relay to replay it.
   */
  onInterrupted(): void {
    this.#relayState = 'interrupted'
  }

  /**
   * Called when the client switches to another edge. The new relay cannot know what the previous
   * relay delivered.
   */
  onEdgeSwitched(): void {
    this.#hasSwitchedEdge = true
  }

  /** Records that the relay delivered a message that was sent at `edgeMs`. */
  recordRelayedMessage(edgeMs: number): void {
    if (this.isLive) {
      this.#relayedUpToEdgeMs = Math.max(this.#relayedUpToEdgeMs, edgeMs)
    }
  }

  /** Records that the relay answered a ping that we sent at `edgeMs`. */
  recordPong(edgeMs: number): void {
    if (this.isLive) {
      this.#pingEdgeMs = edgeMs
    }
  }

  /**
   * Called when a message names a predecessor that we have not seen. `id` identifies that
   * predecessor, and `edgeMs` is when it was sent.
   */
  expectPredecessor(id: string, edgeMs: number, nowMs: number): void {
    if (edgeMs > this.#expectedSinceEdgeMs + TIMESTAMP_LEAD_MS) {
      this.expect(id, nowMs)
    }
  }

  /** Marks a message as missing. A loss is reported unless the message arrives in time. */
  expect(id: string, nowMs: number): void {
    if (this.#missing.size >= MISSING_IDS_MAX) {
      this.reportLoss(nowMs)
    } else if (!this.#missing.has(id)) {
      this.#missing.set(id, nowMs)
    }
  }

  markFound(id: string): void {
    this.#missing.delete(id)
  }

  /** Schedules a `missed` event, no sooner than `MISSED_EVERY_MS` after the previous one. */
  reportLoss(nowMs: number): void {
    // This report covers the whole outage, so a later replay need not reach back before this
    // welcome.
    if (this.#relayState === 'replaying') {
      this.#expectedSinceEdgeMs = this.#welcomeEdgeMs
    }

    const earliestMs = Math.max(nowMs, this.#lastReportAtMs + MISSED_EVERY_MS)
    this.#nextReportAtMs = Math.min(this.#nextReportAtMs, earliestMs)
  }

  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) {
      return
    }

    // One `missed` event covers every loss that is known so far.
    this.#missing.clear()
    this.#nextReportAtMs = NEVER
    this.#lastReportAtMs = nowMs
    this.#emit({ kind: 'missed' })
  }
}
