// The rate limit for answering handshakes, each of which costs post-quantum cryptography.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { FULL_BUCKET, take } from '../../../protocol/core/base/token-bucket.ts'
import {
  HANDSHAKES_BURST,
  HANDSHAKES_OF_PEER_BURST,
  HANDSHAKES_OF_PEER_PER_SECOND,
  HANDSHAKES_PER_SECOND,
} from '../../../protocol/core/session/key-exchange/limits.ts'

const TOTAL_RATE = { perSecond: HANDSHAKES_PER_SECOND, burst: HANDSHAKES_BURST }
const PEER_RATE = { perSecond: HANDSHAKES_OF_PEER_PER_SECOND, burst: HANDSHAKES_OF_PEER_BURST }
/**
 * Maximum number of per-peer token buckets. While one bucket refills, the total limit admits fewer
 * handshakes than this. So a bucket is full again before it is evicted, and evicting it loses
 * nothing.
 */
const PEERS_MAX = 256

/**
 * Limits the rate at which handshakes are answered, both in total and for each peer, so that one
 * peer cannot lock out the others.
 */
export class HandshakeLimit {
  readonly #nowMs: () => number
  /** A token bucket is stored as one number: the time at which it will be full again. */
  readonly #peerBuckets = new BoundedMap<string, number>(PEERS_MAX)
  #totalBucket = FULL_BUCKET

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  /**
   * Counts a handshake from a peer. Returns false if it exceeds the rate limit and must not be
   * answered.
   */
  admits(peer: string): boolean {
    const nowMs = this.#nowMs()
    const peerCharge = take(this.#peerBuckets.get(peer) ?? FULL_BUCKET, PEER_RATE, 1, nowMs)
    const totalCharge = take(this.#totalBucket, TOTAL_RATE, 1, nowMs)

    // A refused handshake is charged to neither bucket.
    if (!peerCharge.ok || !totalCharge.ok) {
      return false
    }

    this.#totalBucket = totalCharge.paidUntilMs
    this.#peerBuckets.set(peer, peerCharge.paidUntilMs)
    return true
  }
}
