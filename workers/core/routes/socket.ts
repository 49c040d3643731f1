// Declares the WebSocket routes of Waypost's own clients, and builds the request that hands an
// admitted socket to its Durable Object.
//
// If the edge authorizes its users, a socket stays open only while its *lease*, the record of that
// authorization, is valid. Each socket route therefore comes with a second route that renews the
// lease.

import { leaseHeader } from '../../../protocol/core/access/lease.ts'
import { setSocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { admissionFingerprint } from '../../../protocol/core/admission/fingerprint.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { type FindObject, leaseRoute, type SocketParameters } from '../access/lease-route.ts'
import { getPayer } from '../budget.ts'
import type { EdgeContext, Route, Routes } from '../feature.ts'
import { addressTag } from '../middleware/client-address.ts'

/** How /openapi.json describes the response to an upgrade. */
export const UPGRADE_RESPONSE = {
  description: 'The WebSocket. If the request is refused, the socket sends the reason and closes',
}

/** The part of a route's declaration that is the same for all sockets. */
export const SOCKET_ROUTE_DEFAULTS = {
  priority: 'high',
  responses: { 101: UPGRADE_RESPONSE },
  errors: { 426: ['upgrade-required'] },
} as const

/** A `Route` without the fields of `SOCKET_ROUTE_DEFAULTS`. route.ts documents the others. */
interface SocketRoute extends SocketParameters {
  readonly summary: string
  readonly description?: string
  readonly errors?: Readonly<Record<number, readonly string[]>>
  readonly onDenied?: (c: EdgeContext) => void
  handler(c: EdgeContext): Response | Promise<Response>
  /** Takes a request to renew a lease, and returns the stub of the object that holds its socket. */
  readonly findObject: FindObject
}

/**
 * Returns the route that opens a socket, and the route that renews its lease.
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
    ...SOCKET_ROUTE_DEFAULTS,
    errors: { ...errors, ...SOCKET_ROUTE_DEFAULTS.errors },
  }

  return {
    [`GET ${pattern}`]: open,
    [`POST ${pattern}/lease`]: leaseRoute({ access, path, query }, findObject),
  }
}

/**
 * Returns the upgrade request for the object. The client's own headers are left out, because they
 * contain its credentials.
 */
export async function socketRequest(
  c: EdgeContext,
  extraHeaders: Readonly<Record<string, string>>,
): Promise<Request> {
  const url = new URL(c.req.url)
  setSocketCaller(url, {
    // A hash of the settings under which we have admitted the client.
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
