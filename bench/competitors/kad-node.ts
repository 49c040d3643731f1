// A node of js-libp2p's kad-dht, for a page or for Node. Its options differ from the defaults only
// to allow loopback addresses, and records other than public keys.

import { identify } from '@libp2p/identify'
import { kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { noise } from '@libp2p/noise'
import { ping } from '@libp2p/ping'
import { webSockets } from '@libp2p/websockets'
import { yamux } from '@libp2p/yamux'
import { createLibp2p, type Libp2pOptions } from 'libp2p'

export const toKadKey = (key: string) => new TextEncoder().encode(`/record/${key}`)

/** Without `addresses`, the node is a client, which stores nothing for others. */
export function createKadNode(addresses?: Libp2pOptions['addresses']) {
  return createLibp2p({
    ...(addresses && { addresses }),
    transports: [webSockets()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    connectionGater: { denyDialMultiaddr: () => false },
    // All nodes have the same IP address.
    connectionManager: { inboundConnectionThreshold: 1_000, maxIncomingPendingConnections: 100 },
    services: {
      identify: identify(),
      ping: ping(),
      dht: kadDHT({
        clientMode: addresses === undefined,
        peerInfoMapper: passthroughMapper,
        validators: { record: async () => {} },
        selectors: { record: () => 0 },
      }),
    },
  })
}
