// Reads a record from js-libp2p's kad-dht, starting with one known node.

import { multiaddr } from '@multiformats/multiaddr'
import { run } from '../pages/record.ts'
import { createKadNode, toKadKey } from './kad-node.ts'

run(async (query) => {
  const node = await createKadNode()
  await node.dial(multiaddr(query.get('bootstrap')))

  // The event VALUE comes only after the whole lookup. Content never changes, so the first copy
  // is as good.
  return async (key) => {
    for await (const event of node.services.dht.get(toKadKey(key))) {
      if (event.name === 'PEER_RESPONSE' && event.record !== undefined) {
        return event.record.value
      }
    }

    throw new Error('kad-dht did not find the record')
  }
})
