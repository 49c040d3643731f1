// Estimates how long a lookup waits for a path before it starts another. Like TCP's retransmission
// timeout, the estimate is the smoothed mean plus four times the deviation.

/**
 * Bounds on how long a lookup waits for its paths before starting another. Until the duration of a
 * path has been measured, the wait is MESH_HEDGE_ROUND_TRIPS times the median round-trip time to
 * the neighbours.
 */
export const MESH_HEDGE_MS_MIN = 400
export const MESH_HEDGE_MS_MAX = 3_000
const MESH_HEDGE_ROUND_TRIPS = 6
const UNKNOWN_ROUND_TRIP_MS = 200

export class PathTimeout {
  #meanMs: number | undefined
  #deviationMs = 0

  recordDuration(ms: number): void {
    if (this.#meanMs === undefined) {
      this.#meanMs = ms
      this.#deviationMs = ms / 2
      return
    }

    this.#deviationMs += (Math.abs(ms - this.#meanMs) - this.#deviationMs) / 4
    this.#meanMs += (ms - this.#meanMs) / 8
  }

  estimateMs(roundTripMs: number | undefined): number {
    const ms =
      this.#meanMs === undefined
        ? (roundTripMs ?? UNKNOWN_ROUND_TRIP_MS) * MESH_HEDGE_ROUND_TRIPS
        : this.#meanMs + 4 * this.#deviationMs

    return Math.min(MESH_HEDGE_MS_MAX, Math.max(MESH_HEDGE_MS_MIN, ms))
  }
}
