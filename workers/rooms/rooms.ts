// The route that opens a room's WebSocket. For the groups of a topic, it also adds the member's
// coarse location and network to the join frame (see protocol/rooms/origin.ts).

import { concat } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { roomObjectName } from '../../protocol/core/base/names.ts'
import { inOwnRegion } from '../../protocol/core/edge/regions.ts'
import { encode, type JoinFrame } from '../../protocol/core/wire/frames.ts'
import { encodeOrigin, GROUP_PREFIX, toGridCell } from '../../protocol/rooms/origin.ts'
import {
  JOIN_HEADER,
  NEW_PASS_HEADER,
  REGION_HEADER,
} from '../../protocol/rooms/upgrade-headers.ts'
import { keyedHash } from '../core/edge-keys.ts'
import type { EdgeContext, RoomStub, Routes } from '../core/feature.ts'
import type { RouteContext } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { socketRequest, socketRoute } from '../core/sockets.ts'
import { getCfProperties, getRequestRegion } from '../routing/region.ts'

const UNKNOWN_PROVIDER = 0

const path = {
  room: s.described('The name of the room, which can be any single line of text', s.roomName),
}
const query = { network: s.network, tag: s.passwordTag }
type RoomContext = RouteContext<{ path: typeof path; query: typeof query }>

export const roomRoutes: Routes = socketRoute('/v1/rooms/:room', {
  summary: 'Join a room over a WebSocket',
  access: { right: 'join' },
  description:
    'The join frame and the pass are sent as subprotocols. See protocol/core/wire/WIRE.md.',
  path,
  query,
  errors: { 400: ['bad-name'] },
  handler: joinRoom,
  findObject: getRoom,
  onDenied: revokeMembership,
})

/**
 * Called when the application denies a peer access to the room. If the peer was reconnecting, the
 * room is still keeping its place. We tell the room that it will not return, so that the other
 * members replace their encryption key at once. Nobody can trigger this for another member, because
 * the session id is derived from a secret that only the member knows.
 */
function revokeMembership(c: RoomContext): void {
  const { peer, session, membership } = c.get('join')
  // The position is 0 on a first join.
  const hasBeenInRoom = membership !== undefined && membership.positionMs > 0
  if (hasBeenInRoom) {
    c.executionCtx.waitUntil(getRoom(c).revoke({ peer, session }))
  }
}

async function joinRoom(c: RoomContext): Promise<Response> {
  const { room } = c.req.valid('param')
  const join = room.startsWith(GROUP_PREFIX) ? await withOrigin(c, c.get('join')) : c.get('join')

  const headers: Record<string, string> = {
    [JOIN_HEADER]: toBase64url(encode(join)),
    [REGION_HEADER]: getRequestRegion(c.req.raw),
  }

  const newPass = c.get('newPass')
  if (newPass !== undefined) {
    headers[NEW_PASS_HEADER] = newPass
  }

  return getRoom(c).fetch(await socketRequest(c, headers))
}

/** Puts the member's coarse location, provider and time of joining in front of its metadata. */
async function withOrigin(c: EdgeContext, join: JoinFrame): Promise<JoinFrame> {
  const { latitude, longitude, asn } = getCfProperties(c.req.raw)
  const provider = typeof asn === 'number' ? await hashProvider(c, asn) : UNKNOWN_PROVIDER

  const origin = encodeOrigin({
    cell: toGridCell(Number(latitude), Number(longitude)),
    network: provider,
    joinedAtSeconds: Math.floor(Date.now() / 1_000),
  })

  return { ...join, metadata: concat([origin, join.metadata]) }
}

/**
 * Returns a 24-bit hash of the number of an internet provider's autonomous system. Members can tell
 * from it whether they share a provider, but not which one it is.
 */
async function hashProvider(c: EdgeContext, asn: number): Promise<number> {
  const [high = 0, middle = 0, low = 0] = await keyedHash(
    c.env,
    `ASN ${asn} in ${c.get('network')}`,
  )
  return (high << 16) | (middle << 8) | low
}

function getRoom(c: RoomContext): RoomStub {
  const { room } = c.req.valid('param')
  const name = roomObjectName(c.get('network'), room, c.req.valid('query').tag)
  return c.env.ROOMS.getByName(name, inOwnRegion(c.env))
}
