// Limits the traffic that this client forwards for other peers, both in total and to each receiver.
// The limit per receiver shrinks while the total is nearly used up, so that a few peers cannot take
// all of the bandwidth.

import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'

/**
 * How often the per-peer forwarding limit is adjusted. The limit shrinks while the total forwarding
 * rate is high, and grows back while it is low.
 */
const ADAPT_INTERVAL_MS = 5_000
const BUSY_UTILISATION = 0.8
const BUSY_FACTOR = 0.8
const QUIET_UTILISATION = 0.5
const QUIET_FACTOR = 1.2
/** The per-peer forwarding limit never shrinks below this fraction of its setting. */
const FORWARD_FACTOR_MIN = 0.05

export class ForwardingLimits {
  readonly #settings: ConnectionSettings
  readonly #total = new Bucket()
  /** The fraction of `peerForwardKbps` that currently applies. */
  #peerFactor = 1
  /** The bytes forwarded since `#adaptedAtMs`. */
  #forwardedBytes = 0
  #adaptedAtMs: number | undefined

  constructor(settings: ConnectionSettings) {
    this.#settings = settings
  }

  /** Returns true if both the total limit and the receiver's bucket have room for these bytes. */
  hasRoom(peerBucket: Bucket, bytes: number, nowMs: number): boolean {
    const { forwardKbps, peerForwardKbps, burstMs } = this.#settings
    this.#adapt(nowMs)

    const peerKbps = peerForwardKbps * this.#peerFactor
    const isOverLimit =
      this.#total.readyAtMs(bytes, forwardKbps, burstMs) > nowMs ||
      peerBucket.readyAtMs(bytes, peerKbps, burstMs) > nowMs

    return !isOverLimit
  }

  /** Counts the bytes towards both limits, or returns false if they do not fit. */
  tryCharge(peerBucket: Bucket, bytes: number, nowMs: number): boolean {
    if (!this.hasRoom(peerBucket, bytes, nowMs)) {
      return false
    }

    const { forwardKbps, peerForwardKbps } = this.#settings
    this.#total.take(bytes, forwardKbps, nowMs)
    peerBucket.take(bytes, peerForwardKbps * this.#peerFactor, nowMs)
    this.#forwardedBytes += bytes

    return true
  }

  /** Adjusts the limit per receiver to the share of the total limit that was recently in use. */
  #adapt(nowMs: number): void {
    this.#adaptedAtMs ??= nowMs

    const elapsedMs = nowMs - this.#adaptedAtMs
    if (elapsedMs < ADAPT_INTERVAL_MS) {
      return
    }

    const utilisation = (this.#forwardedBytes * 8) / elapsedMs / this.#settings.forwardKbps
    let step = 1
    if (utilisation > BUSY_UTILISATION) {
      step = BUSY_FACTOR
    } else if (utilisation < QUIET_UTILISATION) {
      step = QUIET_FACTOR
    }

    // There is no timer, so we take one step for each period that has passed since the last call.
    const factor = this.#peerFactor * step ** Math.floor(elapsedMs / ADAPT_INTERVAL_MS)
    this.#peerFactor = Math.min(1, Math.max(FORWARD_FACTOR_MIN, factor))
    this.#forwardedBytes = 0
    this.#adaptedAtMs = nowMs
  }
}
