// Estimates the packet loss of the direct path and the relay, from pings that are sent on both at
// the same moment.
//
// Both paths retransmit, so a lost packet shows up as a single late pong. If both pongs are late, a
// page was busy, and if the next pong is late too, the route has changed. Neither counts as loss.

import type { PathName } from '../../core/base/traffic.ts'

export const PATHS = ['direct', 'relay'] as const

export type PerPath = Record<PathName, number>

/**
 * A pong whose round trip exceeds the previous one by this margin was probably retransmitted, since
 * TCP and SCTP wait at least this long before they retransmit.
 */
export const RETRANSMITTED_MS = 200
/** Approximate number of pings over which the loss rate is averaged. */
const AVERAGED_PINGS = 32

export class LossEstimator {
  readonly #lossRate: PerPath = { direct: 0, relay: 0 }
  /** The path whose last pong was late. Undefined if both were late, or neither was. */
  #latePath: PathName | undefined

  /** Returns the fraction of packets that a path loses. A single loss says nothing, so it is 0. */
  get(path: PathName): number {
    return Math.max(0, this.#lossRate[path] - 1 / AVERAGED_PINGS)
  }

  /** Takes the round trips of the latest pair of pings, and of the pair before it. */
  add(latestMs: PerPath, previousMs: PerPath): void {
    const riseMs = (path: PathName) => latestMs[path] - previousMs[path]

    for (const path of PATHS) {
      // The last pong was late and this one is quick again, so the late one was retransmitted.
      const wasLost = this.#latePath === path && riseMs(path) < -RETRANSMITTED_MS
      const sample = wasLost ? 1 : 0
      this.#lossRate[path] += (sample - this.#lossRate[path]) / AVERAGED_PINGS
    }

    const late = PATHS.filter((path) => riseMs(path) > RETRANSMITTED_MS)
    this.#latePath = late.length === 1 ? late[0] : undefined
  }
}
