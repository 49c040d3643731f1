// The route for unmodified y-websocket clients. See docs/compat/y-websocket.md.

import type { EdgeFeature } from '../../../core/feature.ts'
import * as s from '../../../core/schema.ts'
import {
  COMPAT_CLASSES,
  COMPAT_QUERY,
  forwardCompatSocket,
  SOCKET_ROUTE_DEFAULTS,
} from '../../../core/sockets.ts'

export const yWebsocket: EdgeFeature = {
  name: 'y-websocket',
  objects: COMPAT_CLASSES,
  routes: {
    'GET /compat/y-websocket/:room': {
      summary: 'Sync a Yjs document with a y-websocket client',
      access: { roomToAuthorize: (c) => c.req.param('room') ?? '' },
      path: { room: s.roomName },
      query: COMPAT_QUERY,
      ...SOCKET_ROUTE_DEFAULTS,
      refusalStyle: 'close',
      handler: (c) => forwardCompatSocket(c, 'y-websocket', c.req.param('room') ?? ''),
    },
  },
}
