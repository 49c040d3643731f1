// The DHT: records and providers that every peer can look up.

import { SHARD_SETTINGS } from '../../protocol/dht/shard/config.ts'
import { SITE_SETTINGS } from '../../protocol/dht/sites.ts'
import type { EdgeFeature } from '../core/feature.ts'
import { peerSample } from './peer-sample.ts'
import { dhtRoutes } from './routes.ts'

export const dht: EdgeFeature = {
  name: 'dht',
  objects: { SHARDS: 'DhtShard' },
  settings: { ...SHARD_SETTINGS, ...SITE_SETTINGS },
  routes: dhtRoutes,
  bootstrap: peerSample,
}

// For features that are built on the DHT.
export { cidOf, namedKey } from './record-keys.ts'
export { askShards } from './shard-client.ts'
export { withSource } from './verified-requests.ts'
