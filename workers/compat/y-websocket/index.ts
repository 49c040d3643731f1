// The route for unmodified y-websocket clients. See docs/compat/y-websocket.md.

import { IDLE_DAYS } from '../../../protocol/compat/y-websocket/limits.ts'
import type { EdgeFeature, Env } from '../../core/feature.ts'
import { type CompatObjects, passSocket, SOCKET } from '../../core/routes/socket.ts'
import * as s from '../../core/schema.ts'

interface Bindings extends Env {
  readonly Y_WEBSOCKET_ROOMS: CompatObjects
}

export const yWebsocket: EdgeFeature = {
  name: 'y-websocket',
  objects: { Y_WEBSOCKET_ROOMS: 'YWebsocketRoom' },
  settings: {
    Y_WEBSOCKET_IDLE_DAYS: IDLE_DAYS,
  },
  routes: {
    'GET /compat/y-websocket/:room': {
      summary: 'Sync a Yjs document with a y-websocket client',
      access: { compatRoom: (c) => c.req.param('room') ?? '' },
      priority: 'high',
      path: { room: s.roomName },
      query: { network: s.networkName, token: s.text() },
      responses: { 101: SOCKET },
      errors: { 400: ['bad-name'], 426: ['upgrade-required'] },
      socketRefusal: 'close',
      handler: (c) => passSocket(c, (c.env as Bindings).Y_WEBSOCKET_ROOMS, c.req.param('room') ?? ''),
    },
  },
}
