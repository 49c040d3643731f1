// Estimates the room's clock, so that all members can use the same time.
//
// The room sends its time in its first frame on a socket, and in its answers to some of our
// keep-alive frames. By the time that such a timestamp arrives, it is behind by its network delay.
// Of the recent timestamps, the one that is furthest ahead of our own clock had the shortest delay,
// so we use that one, and add half of the shortest round trip. The remaining error is half the
// difference between the latencies of the two directions.

/** Older timestamps are forgotten, because the two clocks drift apart. */
const TIMESTAMPS_MAX = 8
const TIMESTAMP_AGE_MAX_MS = 300_000

/** A timestamp costs a message, so we ask for one at most this often, and only for a reader. */
const TIMESTAMP_EVERY_MS = 60_000

export class RoomClock {
  /** The room's time minus ours, for each recent timestamp. */
  #timestamps: { readonly atMs: number; readonly offsetMs: number }[] = []
  /** True if `read` has been called since the latest timestamp. */
  #wasRead = false
  /** The shortest round trip on this socket. */
  #roundTripMs: number | undefined
  #pingedAtMs: number | undefined
  /** The highest time that `read` has returned. */
  #latestMs = 0

  /** Starts afresh with a new socket, because our own clock may have stopped during a sleep. */
  reset(edgeMs: number, nowMs: number): void {
    this.#timestamps = [{ atMs: nowMs, offsetMs: edgeMs - nowMs }]
    this.#roundTripMs = undefined
    this.#pingedAtMs = undefined
  }

  /** True if the clock is in use, and its timestamps are old, or it has only one to go by. */
  needsTimestamp(nowMs: number): boolean {
    const isOld = this.#timestamps.every(({ atMs }) => nowMs - atMs >= TIMESTAMP_EVERY_MS)
    return this.#wasRead && (isOld || this.#timestamps.length === 1)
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
      this.#wasRead = false
      this.#timestamps = [...this.#timestamps, { atMs: nowMs, offsetMs: edgeMs - nowMs }]
        .filter(({ atMs }) => nowMs - atMs <= TIMESTAMP_AGE_MAX_MS)
        .slice(-TIMESTAMPS_MAX)
    }
  }

  /**
   * Returns the estimated time in the room. The result never goes backwards: after a downward
   * correction, it stands still until the estimate catches up.
   */
  read(nowMs: number): number {
    this.#wasRead = true
    this.#latestMs = Math.max(this.#latestMs, this.estimate(nowMs))
    return this.#latestMs
  }

  /** Converts a reading of our own clock. */
  estimate(ownMs: number): number {
    const oneWayMs = (this.#roundTripMs ?? 0) / 2
    return ownMs + Math.max(...this.#timestamps.map(({ offsetMs }) => offsetMs)) + oneWayMs
  }
}
