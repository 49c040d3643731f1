// A gossipsub subscriber as a browser would have it. The benchmark loads this page to count its
// scripts, and gossipsub-audience.ts runs it in Node, where it can accept connections.

import { gossipsub } from '@libp2p/gossipsub'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { webSockets } from '@libp2p/websockets'
import { yamux } from '@libp2p/yamux'
import { createLibp2p } from 'libp2p'

export const TOPIC = 'news'

export async function createSubscriber(listen: string[] = []) {
  const node = await createLibp2p({
    addresses: { listen },
    transports: [webSockets()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    services: { identify: identify(), pubsub: gossipsub() },
  })

  node.services.pubsub.subscribe(TOPIC)
  return node
}

if ('document' in globalThis) {
  await createSubscriber()
}
