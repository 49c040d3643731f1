// Opens the socket of a room.

import { leaseHeader } from '../../../protocol/core/access/lease.ts'
import { roomObjectName } from '../../../protocol/core/names.ts'
import { GROUP_PREFIX } from '../../../protocol/core/origin.ts'
import {
  GRANT_HEADER,
  JOIN_HEADER,
  NEW_PASS_HEADER,
  REGION_HEADER,
} from '../../../protocol/core/room/upgrade-headers.ts'
import { toBase64url } from '../../../protocol/core/wire/base64url.ts'
import { encode } from '../../../protocol/core/wire/codec.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { leaseRoute } from '../access/authorization.ts'
import type { EdgeContext, RoomStub, Routes } from '../feature.ts'
import { addressHeader } from '../middleware/client-address.ts'
import { withOrigin } from '../origin.ts'
import { regionOf } from '../region.ts'
import { described, networkName, roomName } from '../schema.ts'

export const SOCKET = { description: 'The socket. If it is refused, it says why and closes' }

const path = { room: described('Any text on one line', roomName) }
const query = { network: networkName }

export const roomRoutes: Routes = {
  'GET /v1/rooms/:room': {
    summary: 'Join a room over a WebSocket',
    access: { right: 'join' },
    description: 'Join and pass are subprotocols: see protocol/core/wire/WIRE.md.',
    priority: 'high',
    path,
    query,
    answers: { 101: SOCKET },
    errors: { 400: ['bad-name'], 426: ['upgrade-required'] },
    handler: joinRoom,
  },
  'POST /v1/rooms/:room/lease': leaseRoute({ access: { right: 'join' }, path, query }, roomOf),
}

async function joinRoom(c: EdgeContext): Promise<Response> {
  const room = c.req.param('room') ?? ''
  const join = room.startsWith(GROUP_PREFIX) ? await withOrigin(c, c.get('join')) : c.get('join')
  const newPass = c.get('newPass')
  const headers = {
    Upgrade: 'websocket',
    [JOIN_HEADER]: toBase64url(encode(join)),
    [GRANT_HEADER]: toBase64url(c.get('pass').grant),
    [REGION_HEADER]: regionOf(c.req.raw),
    ...(newPass !== undefined && { [NEW_PASS_HEADER]: newPass }),
    ...leaseHeader(c.get('lease')),
    ...(await addressHeader(c.req.raw, c.env)),
    // The room does not get the other offered subprotocols, because one of them is the pass.
    'Sec-WebSocket-Protocol': SUBPROTOCOL,
  }
  return roomOf(c).fetch(new Request(c.req.url, { headers }))
}

/** Cloudflare reads the hint only when it creates the object. Without one, the room is near its first member. */
function roomOf(c: EdgeContext): RoomStub {
  const locationHint = c.get('settings').ROOM_REGION
  const name = roomObjectName(c.get('network'), c.req.param('room') ?? '')
  return c.env.ROOMS.getByName(name, locationHint === '' ? undefined : { locationHint })
}
