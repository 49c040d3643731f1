// The feature that applications import from `waypost/experimental/network`.

import type { Feature } from '../core/index.ts'

/**
 * Lets connected peers tell each other about the peers and edges that they know. `dht.peers()`
 * needs it. Together with `failover`, a client of an open edge can then also switch to an edge that
 * its peers recommend.
 *
 * @example
 * const waypost = await connect('/edge', { features: [failover, peerExchange] })
 */
export const peerExchange: Feature = { name: 'peerExchange', load: () => import('./open.ts') }
