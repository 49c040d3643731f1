// Limits how often a peer can make us begin its call again, which takes a new RTCPeerConnection.

import { KeyedRateLimiter } from '../core/base/rate-limiter.ts'

export const RESTART_RATE = { perSecond: 0.1, burst: 5 }
const PEERS_MAX = 256

export class RestartLimit {
  readonly #limiter = new KeyedRateLimiter(PEERS_MAX)

  /** Counts a restart. Returns false, and counts nothing, if the peer has restarted too often. */
  tryRestart(peer: string, nowMs: number): boolean {
    return this.#limiter.take(peer, RESTART_RATE, 1, nowMs).ok
  }
}
