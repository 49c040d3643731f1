// Decides when a subscriber must tell its application that messages may have been lost. There are
// two sources of evidence.
//
// The first source is the *relay*, the Durable Object that distributes the topic. After a reconnect
// we request a replay of what we lack (replay-cursor.ts), and the relay answers `missed` if its log
// does not reach back that far. The relay also sends `missed` when it withholds a message from us,
// or when it learns that messages from another relay object were lost. This covers every message
// whose `send` resolved, because `send` waits for the relay to accept its message.
//
// The second source is the publishers. Each message contains the id of its publisher's previous
// reliable message, so we can detect a gap even if the edge withholds a message. We give the relay
// and the neighbours some time to fill a gap before we report it.
//
// A time with `edge` in its name is on the edge's clock, and all others are on the local clock. The
// *welcome* is the relay's first frame on each socket, and *neighbours* are the subscribers to
// which we have direct links.

import { REPLAY_MS } from '../limits.ts'
import { LossReports } from './loss-reports.ts'
import { ReplayCursor } from './replay-cursor.ts'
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

export class Continuity {
  readonly #emit: Emit
  /** Spaces out the `missed` events. */
  readonly #reports = new LossReports()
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
      return this.#reports.dueAtMs
    }

    const oldestGapAtMs = this.#missing.values().next().value as number

    return Math.min(this.#reports.dueAtMs, this.#giveUpAtMs(oldestGapAtMs))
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

    this.#reports.schedule(nowMs)
  }

  /** Emits `missed` if a report is due, or a missing message has not arrived in time. */
  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) {
      return
    }

    // One `missed` event covers every loss that is known so far.
    this.#missing.clear()
    this.#reports.onReported(nowMs)
    this.#emit({ kind: 'missed' })
  }
}
