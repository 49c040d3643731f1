// The routes of a PeerServer, for unmodified PeerJS clients. docs/compat/peerjs.md shows their use.

import { oneOf } from '../../protocol/core/settings/setting-types.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { utf8 } from '../../protocol/core/wire/bytes.ts'
import {
  isPeerjsId,
  PEERJS_ID_HEADER,
  PEERJS_OWNER_HEADER,
  peerjsShardOf,
} from '../../protocol/peerjs/signals.ts'
import type { EdgeContext, EdgeFeature, Env } from '../core/feature.ts'
import { isUpgrade, refuse, refuseUpgrade } from '../core/refusal.ts'
import { type CompatObjects, openCompatSocket } from '../core/routes/compat-socket.ts'
import { SOCKET } from '../core/routes/rooms.ts'
import { described, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly PEERJS_SHARDS: CompatObjects
  readonly COMPAT_PEERJS?: string
}

export const peerjs: EdgeFeature = {
  name: 'peerjs',
  objects: { PEERJS_SHARDS: 'PeerjsShard' },
  settings: {
    COMPAT_PEERJS: oneOf('`off`: refuses [PeerJS clients](compat/peerjs.md)', ['on', 'off'], 'on'),
  },
  routes: {
    'GET /compat/peerjs/:key/id': {
      summary: 'Get a random id for a PeerJS client',
      priority: 'high',
      path: { key: described('Ignored', text()) },
      answers: { 200: { description: 'The id', content: { 'text/plain': text() } } },
      errors: { 403: ['forbidden'] },
      handler: (c) => refuseIfOff(c) ?? c.text(crypto.randomUUID(), 200, { 'Cache-Control': 'no-store' }),
    },
    'GET /compat/peerjs/peerjs': {
      summary: 'Open the WebSocket of a PeerJS client',
      priority: 'high',
      query: { id: text(), token: described('Owns the id. On a closed edge: an access token', text()) },
      answers: { 101: SOCKET },
      errors: { 403: ['forbidden'], 426: ['upgrade-required'] },
      handler: (c) => refuseIfOff(c) ?? openSocket(c),
    },
  },
}

function refuseIfOff(c: EdgeContext): Response | undefined {
  if ((c.env as Bindings).COMPAT_PEERJS !== 'off') return undefined
  return refuse(c, 403, 'forbidden', 'COMPAT_PEERJS is off on this edge')
}

async function openSocket(c: EdgeContext): Promise<Response> {
  const { id = '', token } = c.req.query()
  if (isUpgrade(c.req.raw) && !(isPeerjsId(id) && token))
    return refuseUpgrade(c.req.raw, 'bad-request', 0, 'invalid id or token')
  const owner = await crypto.subtle.digest('SHA-256', new Uint8Array(utf8(token ?? '')))
  return openCompatSocket(c, (c.env as Bindings).PEERJS_SHARDS, 'compat/peerjs', peerjsShardOf(id), {
    [PEERJS_ID_HEADER]: id,
    [PEERJS_OWNER_HEADER]: toBase64url(new Uint8Array(owner)),
  })
}
