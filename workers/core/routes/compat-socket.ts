// Admits the socket of another library's client, and passes it to a Durable Object.

import { SOCKET_EXPIRY_HEADER } from '../../../protocol/core/access/socket-expiry.ts'
import { roomObjectName } from '../../../protocol/core/names.ts'
import { admitForeignClient } from '../access/foreign-clients.ts'
import type { EdgeContext, Namespace } from '../feature.ts'
import { addressHeader } from '../middleware/client-address.ts'
import { isUpgrade, refuse, refuseUpgrade } from '../refusal.ts'

export type CompatObjects = Namespace<{ fetch(request: Request): Promise<Response> }>

/** On a closed edge, the token must allow `room`. By default, the room also names the object. */
export async function openCompatSocket(
  c: EdgeContext,
  objects: CompatObjects,
  room: string,
  objectName = roomObjectName(c.get('network'), room),
  moreHeaders: Readonly<Record<string, string>> = {},
): Promise<Response> {
  if (!isUpgrade(c.req.raw))
    return refuse(c, 426, 'upgrade-required', 'this route is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  const admitted = await admitForeignClient(c, room)
  if (typeof admitted === 'string') return refuseUpgrade(c.req.raw, 'not-allowed', 0, admitted)
  const headers = {
    ...moreHeaders,
    Upgrade: 'websocket',
    [SOCKET_EXPIRY_HEADER]: `${admitted}`,
    ...(await addressHeader(c.req.raw, c.env)),
  }
  // The object does not get the query, because the token is in it.
  const request = new Request(new URL(c.req.url).origin, { headers })
  return objects.getByName(objectName).fetch(request)
}

export function refuseSwitchedOff(c: EdgeContext, setting: string): Response {
  const message = `the setting ${setting} is off`
  return isUpgrade(c.req.raw)
    ? refuseUpgrade(c.req.raw, 'forbidden', 0, message)
    : refuse(c, 404, 'not-found', message)
}
