// Decides how long a socket (reconnecting-socket.ts) may wait before its next attempt. The other
// peers wait for a disconnected client during a *grace period*, so the backoff is shorter then.

import { backoffMs } from '../base/backoff.ts'
import { RECONNECT_GRACE_MS } from '../base/timeouts.ts'
import { RECONNECT_BASE_MS, RECONNECT_MAX_MS } from './limits.ts'

/**
 * The maximum backoff while the other peers are still waiting for this client to reconnect. With a
 * longer backoff, the client would often return too late, although its network had recovered in
 * time.
 */
const RECONNECT_EAGER_MAX_MS = 4_000

export class ReconnectBackoff {
  #retryCount = 0
  #graceEndsAtMs = 0

  reset(): void {
    this.#retryCount = 0
  }

  /** Counts a retry, and returns the longest delay that may precede it. */
  next(nowMs: number): number {
    // The first retry begins the grace period.
    if (this.#retryCount === 0) {
      this.#graceEndsAtMs = nowMs + RECONNECT_GRACE_MS
    }

    const maxMs = nowMs < this.#graceEndsAtMs ? RECONNECT_EAGER_MAX_MS : RECONNECT_MAX_MS
    return backoffMs(this.#retryCount++, RECONNECT_BASE_MS, maxMs)
  }
}
