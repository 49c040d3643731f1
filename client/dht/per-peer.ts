// The DHT and peer exchange deal with peers, while the host reports each of their endpoints.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Endpoint } from '../host/index.ts'

/**
 * Adapts a handler for `peers.onChange` so that it is called only when a peer's first endpoint
 * connects, and when its last one disconnects.
 */
export function perPeer(
  handler: (peer: PeerId, isConnected: boolean) => void,
): (endpoint: Endpoint, isConnected: boolean) => void {
  const endpointCounts = new Map<PeerId, number>()
  return ({ id }, isConnected) => {
    const before = endpointCounts.get(id) ?? 0
    const after = before + (isConnected ? 1 : -1)
    if (after === 0) {
      endpointCounts.delete(id)
    } else {
      endpointCounts.set(id, after)
    }

    if (before === 0 || after === 0) {
      handler(id, isConnected)
    }
  }
}
