// The feature that applications import from `waypost/experimental/network`.

import { type BaseWaypost, enableFeature } from '../../host/index.ts'
import { open } from './open.ts'

/**
 * Lets connected peers tell each other about the peers and edges that they know. `dht.peers()`
 * needs it, unless you ask for a capability. If `edge` is a list, a client of an open edge can then
 * also switch to an edge that its peers recommend.
 *
 * @example
 * enablePeerExchange(createClient({ edge: ['/edge'] }))
 */
export function enablePeerExchange(waypost: BaseWaypost): void {
  enableFeature(waypost, 'peerExchange', open)
}
