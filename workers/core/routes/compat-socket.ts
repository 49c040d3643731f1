// Helpers for the WebSocket routes of third-party clients, such as PeerJS and y-websocket. The
// features that serve those clients are in workers/compat.

import { OBJECT_FULL_STATUS, setSocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { COMPAT_BINDING, compatObjectName } from '../../../protocol/core/edge/compat/object-name.ts'
import type { EdgeContext, Env, Namespace } from '../feature.ts'
import { refuse } from '../refusal.ts'
import * as s from '../schema.ts'

export type CompatObjects = Namespace<{ fetch(request: Request): Promise<Response> }>

interface Bindings extends Env {
  readonly [COMPAT_BINDING]: CompatObjects
}

/** The `objects` of each feature that calls `forwardCompatSocket`. */
export const COMPAT_CLASSES = { [COMPAT_BINDING]: 'CompatObject' }

/** The query of a third-party client's socket. */
export const COMPAT_QUERY = {
  network: s.networkName,
  token: s.described('The access token, which a closed edge requires', s.text()),
}

/**
 * Hands a third-party client's socket to the object of `server` called `name` in its network. The
 * client's query is removed, because it contains the token.
 */
export async function forwardCompatSocket(
  c: EdgeContext,
  server: string,
  name: string,
  headers: Readonly<Record<string, string>> = {},
): Promise<Response> {
  const url = new URL('/', c.req.url)
  setSocketCaller(url, c.get('compat').socketCaller)

  const request = new Request(url, { headers: { ...headers, Upgrade: 'websocket' } })
  const objectName = compatObjectName({ network: c.get('network'), server, name })
  const object = (c.env as Bindings)[COMPAT_BINDING].getByName(objectName)

  return translateFullResponse(c, await object.fetch(request))
}

/**
 * An object that has no room for a third-party client answers with a bare status. Only the Worker
 * knows how that client reads a refusal, so every upgrade response must pass through here.
 */
export function translateFullResponse(c: EdgeContext, response: Response): Response {
  if (response.status !== OBJECT_FULL_STATUS) {
    return response
  }

  return refuse(c, 429, 'edge-busy', 'too many sockets in this object, or from this address')
}
