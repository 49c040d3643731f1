// The token buckets and measurements that the bandwidth machine keeps for each peer.

import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { Bucket } from './bucket.ts'
import type { Pacer } from './pacer.ts'

export const UNLIMITED = Number.POSITIVE_INFINITY

/** Length of a throughput sample. A pause of the same length discards the sample. */
const SAMPLE_MS = 1_000

/** The limits and measurements for one peer. */
export class PeerState {
  /** Enforces `peerUploadKbps`. */
  readonly upload = new Bucket()
  /** Limits what we forward to this peer on behalf of others. */
  readonly forwarded = new Bucket()
  /** One bucket of messages for each priority. */
  readonly sends = PRIORITIES.map(() => new Bucket())
  /** Enforces the rate limit that the peer has requested. */
  readonly requested = new Bucket()
  requestedKbps = UNLIMITED
  /** Until this time, the peer counts as having live traffic. */
  liveUntilMs = Number.NEGATIVE_INFINITY
  /** Created when a bulk stream first has to yield to live traffic. */
  pacer: Pacer | undefined
  /** When the current batch of messages will be sent. */
  batchUntilMs = 0
  /**
   * The most recently measured throughput of our streams. It is undefined until the streams have
   * transferred data for one second.
   */
  measuredKbps: number | undefined
  #sample: { readonly fromMs: number; lastMs: number; bytes: number } | undefined

  /**
   * Adds acknowledged stream data to the sample, and computes the throughput once that is complete.
   */
  acknowledged(bytes: number, nowMs: number): void {
    const sample = this.#sample
    if (sample !== undefined && nowMs - sample.lastMs < SAMPLE_MS) {
      sample.bytes += bytes
      sample.lastMs = nowMs

      if (nowMs - sample.fromMs < SAMPLE_MS) {
        return
      }

      this.measuredKbps = (sample.bytes * 8) / (nowMs - sample.fromMs)
    }

    this.#sample = { fromMs: nowMs, lastMs: nowMs, bytes: 0 }
  }
}
