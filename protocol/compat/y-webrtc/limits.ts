// The limits of y-webrtc signaling. A socket above one of them is closed.

import { SIGNALING_LIMITS, type SocketLimits } from '../../core/edge/compat/limits.ts'

export const Y_WEBRTC_LIMITS: SocketLimits = { ...SIGNALING_LIMITS, socketsMax: 10_000 }

/** The topics of a socket must fit into its attachment. */
export function areTopicsWithinLimits(topics: readonly string[]): boolean {
  return topics.length <= 100 && topics.join('').length <= 4_000
}
