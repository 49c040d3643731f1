// The route that tells the application's server who is in a room, without joining it.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { roomObjectName } from '../../protocol/core/base/names.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { EdgeContext, Route } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { getBody } from '../core/routing/validation.ts'

const OnlineBody = s.object({ room: s.roomName })
const OnlineUser = s.object({
  id: s.peerId,
  userId: s.optional(s.text()),
  claims: s.optional(s.record({})),
})
type OnlineUser = s.TypeOf<typeof OnlineUser>

export const onlineRoute: Route = {
  summary: 'List the users who are connected to a room',
  access: 'server',
  query: { network: s.networkName },
  body: s.json('The room', OnlineBody),
  responses: { 200: s.json('Each user once, in the order of joining', s.list(OnlineUser)) },
  handler: listOnline,
}

async function listOnline(c: EdgeContext): Promise<Response> {
  const { room } = getBody(c, OnlineBody)
  const roomObject = c.env.ROOMS.getByName(roomObjectName(c.get('network'), room))
  const members = await roomObject.listConnected()

  // A user with several tabs or devices is listed once, in the position of the first and with the
  // peer id of the last. Guests have no user id, so we tell them apart by their peer ids.
  const users = new Map<string, OnlineUser>()
  for (const { peer, user: userJson } of members) {
    // The JSON has the `userId` and the `claims` of the member's token.
    const online: OnlineUser = { id: peerIdText(peer), ...JSON.parse(userJson) }
    const key = online.userId === undefined ? `peer ${online.id}` : `user ${online.userId}`

    if (online.userId !== SERVER_USER_ID) {
      users.set(key, online)
    }
  }

  return c.json([...users.values()])
}
