// Estimates the room's clock, so that all members can use the same time.
//
// The room sends its time in its first frame on a socket, and in its answers to some of our
// keep-alive frames. By the time that such a timestamp arrives, it is behind by its network delay.
// Of the recent timestamps, the one that is furthest ahead of our own clock had the shortest delay,
// so we use that one, and add half of the shortest round trip. The remaining error is half the
// difference between the latencies of the two directions.

/** Older timestamps are forgotten, because the two clocks drift apart. */
const TIMESTAMPS_MAX = 8

export class EdgeClock {
  /** The room's time minus ours, for each recent timestamp. */
  #offsetsMs: number[] = []
  /** The shortest round trip on this socket. */
  #roundTripMs: number | undefined
  #pingedAtMs: number | undefined
  /** The highest time that `read` has returned. */
  #latestMs = 0

  /** Starts afresh with a new socket, because our own clock may have stopped during a sleep. */
  reset(edgeMs: number, nowMs: number): void {
    this.#offsetsMs = [edgeMs - nowMs]
    this.#roundTripMs = undefined
    this.#pingedAtMs = undefined
  }

  /** Records that we have sent something that the edge answers at once. */
  onPinged(nowMs: number): void {
    this.#pingedAtMs ??= nowMs
  }

  /** Records the edge's answer. A pong has no timestamp, and yields only a round-trip time. */
  onAnswer(nowMs: number, edgeMs?: number): void {
    if (this.#pingedAtMs !== undefined) {
      this.#roundTripMs = Math.min(this.#roundTripMs ?? Infinity, nowMs - this.#pingedAtMs)
      this.#pingedAtMs = undefined
    }

    if (edgeMs !== undefined) {
      this.#offsetsMs = [...this.#offsetsMs, edgeMs - nowMs].slice(-TIMESTAMPS_MAX)
    }
  }

  /**
   * Returns the estimated time in the room. The result never goes backwards: after a downward
   * correction, it stands still until the estimate catches up.
   */
  read(nowMs: number): number {
    this.#latestMs = Math.max(this.#latestMs, this.estimate(nowMs))
    return this.#latestMs
  }

  /** Converts a reading of our own clock. */
  estimate(ownMs: number): number {
    const oneWayMs = (this.#roundTripMs ?? 0) / 2
    return ownMs + Math.max(...this.#offsetsMs) + oneWayMs
  }
}
