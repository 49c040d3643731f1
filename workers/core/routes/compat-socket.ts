// Passes the socket of another library's client to a Durable Object.

import { setSocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext, Namespace } from '../feature.ts'
import { refuse } from '../refusal.ts'

export type CompatObjects = Namespace<{ fetch(request: Request): Promise<Response> }>

/** `name` is the object's name within the network. The object does not get the client's query, because the token is in it. */
export async function passSocket(
  c: EdgeContext,
  objects: CompatObjects,
  name: string,
  headers: Readonly<Record<string, string>> = {},
): Promise<Response> {
  const url = new URL('/', c.req.url)
  setSocketCaller(url, c.get('compat').client)
  const request = new Request(url, { headers: { ...headers, Upgrade: 'websocket' } })
  return refuseIfFull(c, await objects.getByName(roomObjectName(c.get('network'), name)).fetch(request))
}

/** Turns an object's status 503 into a refusal that the client understands. */
export function refuseIfFull(c: EdgeContext, answer: Response): Response {
  if (answer.status !== 503) return answer
  return refuse(c, 429, 'edge-busy', 'too many sockets in this object, or from this address')
}
