// Helpers for WebSocket routes. They declare a route, and build the request that hands an admitted
// socket to its Durable Object.
//
// On an edge that authorizes its users, a socket stays open only while its *lease*, the record of
// that authorization, is valid. Each of Waypost's own socket routes therefore comes with a second
// route that renews the lease.

import { leaseHeader } from '../../../protocol/core/access/lease.ts'
import { setSocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { admissionFingerprint } from '../../../protocol/core/admission/fingerprint.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { leaseRoute } from '../access/lease-route.ts'
import { getPayer } from '../budget.ts'
import type { EdgeContext, Namespace, Route, Routes } from '../feature.ts'
import { addressTag } from '../middleware/client-address.ts'
import { refuse } from '../refusal.ts'
import * as s from '../schema.ts'

export type CompatObjects = Namespace<{ fetch(request: Request): Promise<Response> }>

/**
 * Hands a third-party client's socket to the object called `name` in its network. The client's
 * query is removed, because it contains the token.
 */
export async function forwardCompatSocket(
  c: EdgeContext,
  objects: CompatObjects,
  name: string,
  headers: Readonly<Record<string, string>> = {},
): Promise<Response> {
  const url = new URL('/', c.req.url)
  setSocketCaller(url, c.get('compat').client)

  const request = new Request(url, { headers: { ...headers, Upgrade: 'websocket' } })
  const object = objects.getByName(roomObjectName(c.get('network'), name))

  return refuseIfFull(c, await object.fetch(request))
}

/** Turns an object's status 503 into a refusal that the client understands. */
export function refuseIfFull(c: EdgeContext, response: Response): Response {
  if (response.status !== 503) {
    return response
  }

  return refuse(c, 429, 'edge-busy', 'too many sockets in this object, or from this address')
}

export const SOCKET = {
  description: 'The WebSocket. If the request is refused, the socket sends the reason and closes',
}

/**
 * The part of a route's declaration that is the same for the sockets of all third-party clients.
 */
export const COMPAT_SOCKET = {
  priority: 'high',
  responses: { 101: SOCKET },
  errors: { 426: ['upgrade-required'] },
} as const

/** The query of a third-party client's socket. */
export const COMPAT_QUERY = {
  network: s.networkName,
  token: s.described('The access token, which a closed edge requires', s.text()),
}

interface SocketRoute
  extends Required<Pick<Route, 'summary' | 'access' | 'path' | 'query' | 'handler'>>,
    Pick<Route, 'description' | 'errors' | 'onDenied'> {
  /** Returns the object that holds the socket whose lease is being renewed. */
  readonly findObject: Parameters<typeof leaseRoute>[1]
}

/**
 * Returns the route that opens a socket, and the route that renews its lease on a closed edge.
 *
 * @example
 * socketRoute('/v1/boards/:room', {
 *   summary: 'Open a board', access: { right: 'join' }, path, query, findObject: getBoard,
 *   handler: async (c) => getBoard(c).fetch(await socketRequest(c, {})),
 * })
 */
export function socketRoute(
  pattern: `/${string}`,
  { findObject, errors, ...route }: SocketRoute,
): Routes {
  const { access, path, query } = route
  const open: Route = {
    ...route,
    priority: 'high',
    responses: { 101: SOCKET },
    errors: { ...errors, 426: ['upgrade-required'] },
  }

  return {
    [`GET ${pattern}`]: open,
    [`POST ${pattern}/lease`]: leaseRoute({ access, path, query }, findObject),
  }
}

/**
 * Returns the upgrade request for the object. The client's own headers are left out, because they
 * contain the pass and the token.
 */
export async function socketRequest(
  c: EdgeContext,
  extraHeaders: Readonly<Record<string, string>>,
): Promise<Request> {
  const url = new URL(c.req.url)
  setSocketCaller(url, {
    fingerprint: admissionFingerprint(c.env),
    address: await addressTag(c.req.raw, c.env),
    payer: await getPayer(c),
    peer: toBase64url(c.get('pass').subject),
  })

  const headers = {
    ...extraHeaders,
    ...leaseHeader(c.get('lease')),
    Upgrade: 'websocket',
    'Sec-WebSocket-Protocol': SUBPROTOCOL,
  }

  // A topic's relay may respond with a redirect that the Worker follows itself.
  return new Request(url, { headers, redirect: 'manual' })
}
