// The limits of y-webrtc signaling. A socket above one of them is closed.

import { KIB, MIB } from '../core/units.ts'

export const Y_WEBRTC_LIMITS = {
  socketsMax: 10_000,
  // An offer has a few kB.
  frameLengthMax: 64 * KIB,
  // The bursts let a client exchange offers and candidates with all its peers at once.
  frames: { perSecond: 100, burst: 2_000 },
  bytes: { perSecond: 128 * KIB, burst: 2 * MIB },
} as const

/** The topics of a socket must fit into its attachment. */
export function areTopicsWithinLimits(topics: readonly string[]): boolean {
  return topics.length <= 100 && topics.join('').length <= 4_000
}
