// Measures a link's reliability and bandwidth from the messages that it sends anyway. The meter
// sends no probes.
//
// A link that sends little says nothing about its capacity. Bandwidth is therefore sampled only
// over intervals in which a backlog built up. An interval starts with a send and ends with an
// acknowledgement, so it includes a round trip, and the result is a lower bound.

import type { PathName } from '../base/traffic.ts'
import { KIB } from '../base/units.ts'
import { smoothed } from './direct-watch.ts'

/** An interval yields a bandwidth sample only if this many bytes were unacknowledged at once. */
const BACKLOG_BYTES = 64 * KIB
/** While the link stays busy, an interval ends with the first acknowledgement after this time. */
const INTERVAL_MS = 1_000
/** Approximate number of messages over which reliability is averaged. */
const RELIABILITY_MESSAGES = 50

/** The measurements of a link. Each is undefined until it has been measured. */
export interface LinkQuality {
  /** The variation of round-trip times on the direct path. */
  readonly jitterMs?: number | undefined
  /** The fraction of recent pongs on the direct path that were overdue. */
  readonly loss?: number | undefined
  /**
   * The throughput that the current path achieved when it last had a backlog. Its capacity is at
   * least this high.
   */
  readonly bandwidthKbps?: number | undefined
  /** The fraction of recent reliable messages that the peer acknowledged in time. */
  readonly reliability?: number | undefined
}

export class LinkMeter {
  #reliability: number | undefined
  /** How many messages have been delivered or have failed. */
  #sampleCount = 0
  readonly #kbps: { [via in PathName]?: number } = {}
  /** The size of the messages that have been sent and have no outcome yet. */
  #pendingBytes = 0
  /** The current interval: its start, the bytes acknowledged in it, and its largest backlog. */
  #interval = { sinceMs: 0, acknowledgedBytes: 0, peakBytes: 0 }

  qualityOn(via: PathName | undefined): LinkQuality {
    return { bandwidthKbps: via && this.#kbps[via], reliability: this.#reliability }
  }

  onSent(bytes: number, nowMs: number): void {
    if (this.#pendingBytes === 0) {
      this.#interval = { sinceMs: nowMs, acknowledgedBytes: 0, peakBytes: 0 }
    }

    this.#pendingBytes += bytes
    this.#interval.peakBytes = Math.max(this.#interval.peakBytes, this.#pendingBytes)
  }

  /**
   * `outcome` is the path that delivered the message, or `cancelled` if the message ended for a
   * reason that is not the link's fault.
   */
  onSettled(bytes: number, outcome: PathName | 'failed' | 'cancelled', nowMs: number): void {
    this.#pendingBytes -= bytes

    if (outcome === 'cancelled') {
      return
    }

    this.#updateReliability(outcome === 'failed' ? 0 : 1)

    if (outcome !== 'failed') {
      this.#updateBandwidth(outcome, bytes, nowMs)
    }
  }

  /**
   * Adds a sample of 1 (delivered) or 0 (failed). The estimate is the plain mean of the first
   * `RELIABILITY_MESSAGES` samples, and an exponential moving average after that.
   */
  #updateReliability(sample: number): void {
    this.#sampleCount++

    const weight = 1 / Math.min(this.#sampleCount, RELIABILITY_MESSAGES)
    const previous = this.#reliability ?? 0
    this.#reliability = previous + weight * (sample - previous)
  }

  #updateBandwidth(via: PathName, bytes: number, nowMs: number): void {
    this.#interval.acknowledgedBytes += bytes

    const { sinceMs, peakBytes, acknowledgedBytes } = this.#interval
    const elapsedMs = nowMs - sinceMs
    const isStillBusy = this.#pendingBytes > 0
    if (isStillBusy && elapsedMs < INTERVAL_MS) {
      return
    }

    if (peakBytes >= BACKLOG_BYTES) {
      // Bits per millisecond are kilobits per second.
      const sampleKbps = (8 * acknowledgedBytes) / Math.max(1, elapsedMs)
      this.#kbps[via] = smoothed(this.#kbps[via], sampleKbps)
    }

    this.#interval = { sinceMs: nowMs, acknowledgedBytes: 0, peakBytes: this.#pendingBytes }
  }
}
