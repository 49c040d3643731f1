// The route of the WebTorrent tracker. docs/compat/tracker.md explains how to use it.

import { shardIndex } from '../../../../protocol/core/base/names.ts'
import { TRACKER_SHARDS } from '../../../../protocol/features/compat/tracker/limits.ts'
import type { EdgeFeature, Env } from '../../../core/feature.ts'
import { route } from '../../../core/route.ts'
import {
  COMPAT_CLASSES,
  COMPAT_QUERY,
  forwardCompatSocket,
  SOCKET_ROUTE_DEFAULTS,
} from '../../../core/sockets.ts'

interface Bindings extends Env {
  readonly TRACKER_SHARDS?: string | number
}

export const tracker: EdgeFeature = {
  name: 'tracker',
  objects: COMPAT_CLASSES,
  settings: { TRACKER_SHARDS },
  routes: {
    'GET /compat/tracker': route({
      summary: 'Open the WebSocket of a WebTorrent tracker',
      access: { roomToAuthorize: () => 'compat/tracker' },
      query: COMPAT_QUERY,
      ...SOCKET_ROUTE_DEFAULTS,
      refusalStyle: 'close',
      async handler(c) {
        const env = c.env as Bindings
        const client = c.get('compat').socketCaller

        // All sockets from one address go to the same object, so that it can limit how many that
        // address opens.
        const shardCount = TRACKER_SHARDS.read('TRACKER_SHARDS', env.TRACKER_SHARDS)
        const shard = shardIndex(client.address ?? crypto.randomUUID(), shardCount)

        return forwardCompatSocket(c, 'tracker', `${shard}`)
      },
    }),
  },
}
