// The DHT feature of the Worker, which stores records and provider lists that any peer can look up.

import { SITE_SETTINGS } from '../../protocol/dht/sites.ts'
import type { EdgeFeature } from '../core/feature.ts'
import { peerSample } from './peer-sample.ts'
import { dhtRoutes } from './routes.ts'

export const dht: EdgeFeature = {
  name: 'dht',
  objects: { SHARDS: 'DhtShard' },
  settings: SITE_SETTINGS,
  routes: dhtRoutes,
  bootstrap: peerSample,
}
