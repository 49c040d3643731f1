// Serves unmodified y-websocket clients: docs/compat/y-websocket.md.

import { roomObjectName } from '../../protocol/core/names.ts'
import { EXPIRES_HEADER, IDLE_DAYS } from '../../protocol/y-websocket/limits.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace } from '../core/feature.ts'
import { type DocumentStub, newDocumentWaitMs } from '../core/middleware/new-documents.ts'
import { refuseUpgrade } from '../core/refusal.ts'
import { type CompatObjects, passSocket } from '../core/routes/compat-socket.ts'
import { SOCKET } from '../core/routes/rooms.ts'
import { networkName, roomName, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly Y_WEBSOCKET_ROOMS: Namespace<DocumentStub> & CompatObjects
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
      path: { room: roomName },
      query: { network: networkName, token: text() },
      answers: { 101: SOCKET },
      errors: { 400: ['bad-name'], 426: ['upgrade-required'] },
      socketRefusal: 'close',
      handler: openSocket,
    },
  },
}

async function openSocket(c: EdgeContext): Promise<Response> {
  const env = c.env as Bindings
  const room = c.req.param('room') ?? ''
  const stub = env.Y_WEBSOCKET_ROOMS.getByName(roomObjectName(c.get('network'), room))
  const waitMs = await newDocumentWaitMs(c, stub)
  if (waitMs > 0) return refuseUpgrade(c.req.raw, 'rate-limited', waitMs)
  const headers = accessMode(c) === 'open' ? { [EXPIRES_HEADER]: 'yes' } : {}
  return passSocket(c, env.Y_WEBSOCKET_ROOMS, room, headers)
}
