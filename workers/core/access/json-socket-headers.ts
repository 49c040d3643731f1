// Admits a socket that carries JSON, for durable-objects/core/json-sockets.ts.

import { ACCESS_END_HEADER } from '../../../protocol/core/json-socket.ts'
import type { EdgeContext } from '../feature.ts'
import { addressHeader } from '../middleware/client-address.ts'
import { isUpgrade, refuse, refuseUpgrade } from '../refusal.ts'
import { admitForeignClient } from './foreign-clients.ts'

/** Resolves to the headers of the upgrade that the object gets, or to a refusal. */
export async function jsonSocketHeaders(c: EdgeContext, room: string): Promise<Headers | Response> {
  if (!isUpgrade(c.req.raw))
    return refuse(c, 426, 'upgrade-required', 'this route is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  const end = await admitForeignClient(c, room)
  if (typeof end === 'string') return refuseUpgrade(c.req.raw, 'not-allowed', 0, end)
  return new Headers({
    Upgrade: 'websocket',
    [ACCESS_END_HEADER]: `${end}`,
    ...(await addressHeader(c.req.raw, c.env)),
  })
}
