// The routes of a PeerServer, for unmodified PeerJS clients. docs/compat/peerjs.md explains how to
// use them.

import * as v from 'valibot'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { DEFAULT_NETWORK } from '../../../../protocol/core/base/names.ts'
import {
  isPeerjsId,
  PEERJS_DEFAULT_KEY,
  PEERJS_ID_HEADER,
  PEERJS_ID_LENGTH_MAX,
  PEERJS_OWNER_HEADER,
  peerjsError,
  peerjsShardIndex,
} from '../../../../protocol/features/compat/peerjs/signals.ts'
import { hashText } from '../../../core/edge-keys.ts'
import type { EdgeContext, EdgeFeature, Routes } from '../../../core/feature.ts'
import { refuse } from '../../../core/refusal.ts'
import { route } from '../../../core/route.ts'
import * as s from '../../../core/schema.ts'
import {
  COMPAT_CLASSES,
  forwardCompatSocket,
  SOCKET_ROUTE_DEFAULTS,
} from '../../../core/sockets.ts'

const routes: Routes = {
  'GET /compat/peerjs': route({
    summary: 'Check that this edge is a PeerServer',
    access: 'public',
    responses: { 200: s.json('The name of the server', v.object({ name: v.string() })) },
    handler: (c) => c.json({ name: 'PeerJS server of Waypost' }),
  }),
  'GET /compat/peerjs/:key/id': route({
    summary: 'Get a random id for a PeerJS client',
    access: 'public',
    priority: 'high',
    path: { key: s.described('Ignored', v.string()) },
    responses: { 200: { description: 'The id', content: { 'text/plain': v.string() } } },
    handler: (c) => c.text(crypto.randomUUID()),
  }),
  'GET /compat/peerjs/peerjs': route({
    summary: 'Open the WebSocket of a PeerJS client',
    access: {
      roomToAuthorize: (c) => `compat/peerjs/${c.req.valid('query').id}`,
      allowsForeignTokenParam: true,
    },
    network: networkFromKey,
    query: {
      key: s.described('The network. `peerjs` means `default`', v.optional(s.networkName)),
      id: v.optional(v.string()),
      token: s.described(
        'Proves ownership of the id. The access token, which a closed edge requires',
        v.optional(v.string()),
      ),
    },
    ...SOCKET_ROUTE_DEFAULTS,
    refusalStyle: peerjsError,
    async handler(c) {
      const { id, token } = c.req.valid('query')
      if (!isPeerjsId(id) || !token) {
        return refuse(
          c,
          400,
          'bad-request',
          `expected a token, and an id of up to ${PEERJS_ID_LENGTH_MAX} characters`,
        )
      }

      // The shard lets only the same owner reclaim a PeerJS id. The owner is normally identified by
      // the client's token. If the edge authenticates users, we use the user id instead, so that
      // the client keeps its id when its access token is renewed.
      const userId = c.get('compat').access?.userId
      const owner = await hashText(userId === undefined ? `token ${token}` : `user ${userId}`)
      return forwardCompatSocket(c, 'peerjs', `${peerjsShardIndex(id)}`, {
        [PEERJS_ID_HEADER]: id,
        [PEERJS_OWNER_HEADER]: toBase64url(owner),
      })
    },
  }),
}

export const peerjs: EdgeFeature = { name: 'peerjs', objects: COMPAT_CLASSES, routes }

/** PeerJS clients send an API key, which we use as the name of the network. */
function networkFromKey(c: EdgeContext): string {
  const key = c.req.query('key') ?? PEERJS_DEFAULT_KEY
  return key === PEERJS_DEFAULT_KEY ? DEFAULT_NETWORK : key
}
