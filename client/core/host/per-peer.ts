// A peer can have several endpoints, but some features count it only once.

import type { Endpoint, PeerId } from '../base/types.ts'

/**
 * Adapts a handler for `peers.onChange` so that it is called only when a peer's first endpoint
 * connects, and when its last one disconnects.
 */
export function perPeer(
  handler: (peer: PeerId, isConnected: boolean) => void,
): (endpoint: Endpoint, isConnected: boolean) => void {
  const endpoints = new Map<PeerId, number>()
  return ({ id }, isConnected) => {
    const before = endpoints.get(id) ?? 0
    const now = before + (isConnected ? 1 : -1)
    if (now === 0) {
      endpoints.delete(id)
    } else {
      endpoints.set(id, now)
    }

    if (before === 0 || now === 0) {
      handler(id, isConnected)
    }
  }
}
