// Remembers which peers failed or misbehaved, and when they may be tried again. The connection pool
// and each overlay have their own instance. A peer that has failed is retried with exponential
// backoff, and one that is avoided is excluded for a fixed time.

import { backoffMs } from '../../core/base/backoff.ts'
import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { MINUTE_MS } from '../../core/base/units.ts'
import { RETRY_MS } from './limits.ts'

/** Maximum number of peers whose failures are tracked. Beyond that, the oldest entry is evicted. */
const BACKOFF_PEERS_MAX = 256
const RETRY_MAX_MS = 5 * MINUTE_MS
/**
 * A peer to which we have had a link has probably failed because one of us was overloaded. So its
 * delay stays this short for that many failures, and a mesh heals soon after a peak of load.
 */
const PROVEN_RETRY_MAX_MS = 30_000
const PROVEN_FAILURES_MAX = 30
/** How long to avoid a peer that has misbehaved. */
export const AVOID_MS = 10 * MINUTE_MS

interface PeerBackoff {
  readonly untilMs: number
  /** The number of consecutive failures, which sets the length of the next delay. */
  readonly failures: number
  /** True if the peer's own requests are refused too. */
  readonly isAvoided: boolean
}

export class Backoff {
  readonly #entries = new BoundedMap<string, PeerBackoff>(BACKOFF_PEERS_MAX)
  readonly #provenPeers = new BoundedMap<string, true>(BACKOFF_PEERS_MAX)

  /** Records that a link to the peer has opened. */
  recordLink(peer: string): void {
    this.#provenPeers.set(peer, true)
  }

  /**
   * Records a failure, which doubles the delay before the next attempt. The delay is reset if
   * `AVOID_MS` passes after the end of the backoff without another failure. With `isAvoided`, the
   * peer's own requests are refused during the delay too.
   */
  recordFailure(peer: string, nowMs: number, { isAvoided = false } = {}): void {
    if (this.isAvoided(peer, nowMs)) {
      return
    }

    const last = this.#entries.get(peer)
    const hasFailedRecently = last !== undefined && nowMs < last.untilMs + AVOID_MS
    const failures = hasFailedRecently ? last.failures : 0

    const isProven = this.#provenPeers.has(peer) && failures < PROVEN_FAILURES_MAX
    const untilMs =
      nowMs + backoffMs(failures, RETRY_MS, isProven ? PROVEN_RETRY_MAX_MS : RETRY_MAX_MS)
    this.#entries.set(peer, { untilMs, failures: failures + 1, isAvoided })
  }

  /** Excludes a peer for a fixed time, which further failures neither shorten nor extend. */
  avoid(peer: string, nowMs: number, forMs = AVOID_MS): void {
    this.#entries.set(peer, { untilMs: nowMs + forMs, failures: 0, isAvoided: true })
  }

  /**
   * Returns when the peer may be tried again. A time in the past means that it may be tried now.
   */
  retryAtMs(peer: string): number {
    return this.#entries.get(peer)?.untilMs ?? Number.NEGATIVE_INFINITY
  }

  isAvoided(peer: string, nowMs: number): boolean {
    const entry = this.#entries.get(peer)
    return entry?.isAvoided === true && nowMs < entry.untilMs
  }
}
