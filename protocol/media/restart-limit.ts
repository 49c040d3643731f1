// Limits how often a peer can make us begin its call again, which takes a new RTCPeerConnection.

import { BoundedMap } from '../core/base/bounded-map.ts'
import { FULL, take } from '../core/base/token-bucket.ts'

export const RESTART_RATE = { perSecond: 0.1, burst: 5 }
const PEERS_MAX = 256

export class RestartLimit {
  /** The state of each peer's token bucket. */
  readonly #buckets = new BoundedMap<string, number>(PEERS_MAX)

  /** Counts a restart. Returns false, and counts nothing, if the peer has restarted too often. */
  tryRestart(peer: string, nowMs: number): boolean {
    const allowance = take(this.#buckets.get(peer) ?? FULL, RESTART_RATE, 1, nowMs)
    if (allowance.ok) {
      this.#buckets.set(peer, allowance.paidUntilMs)
    }

    return allowance.ok
  }
}
