// Declares WebSocket routes, and builds the requests that hand an admitted socket to its Durable
// Object. On a closed edge, a socket of Waypost's own clients stays open only while its lease is
// valid, so each of their routes comes with a second one that renews the lease.

import * as v from 'valibot'
import type { CompatObject } from '../../durable-objects/core/compat/compat-object.ts'
import { leaseHeader } from '../../protocol/core/access/lease.ts'
import { OBJECT_FULL_STATUS, setSocketCaller } from '../../protocol/core/access/socket-caller.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { COMPAT_BINDING, compatObjectName } from '../../protocol/core/edge/compat/object-name.ts'
import { SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { getSettingsHash } from './access/authorization.ts'
import { addressTag } from './client-address.ts'
import type {
  AccessRule,
  EdgeContext,
  Env,
  LeaseStub,
  Namespace,
  Route,
  Routes,
  Stub,
} from './feature.ts'
import { getPayer } from './payments.ts'
import { refuse } from './refusal.ts'
import { type RouteContext, route } from './route.ts'
import type { RouteDeclaration } from './route-declaration.ts'
import * as s from './schema.ts'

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

interface SocketRoute<Context> extends Omit<RouteDeclaration<Context, EdgeContext>, 'priority'> {
  /** Takes a request to renew a lease, and returns the stub of the object that holds its socket. */
  readonly findObject: FindObject<Context>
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
export function socketRoute<Path extends s.Schemas, Query extends s.Schemas>(
  pattern: `/${string}`,
  declaration: { path: Path; query: Query } & SocketRoute<
    NoInfer<RouteContext<{ path: Path; query: Query }>>
  >,
): Routes {
  const { path, query } = declaration
  const { findObject, errors, ...socket } = declaration as unknown as SocketRoute<EdgeContext>
  const open = {
    ...socket,
    ...SOCKET_ROUTE_DEFAULTS,
    errors: { ...errors, ...SOCKET_ROUTE_DEFAULTS.errors },
  }

  return {
    [`GET ${pattern}`]: open,
    [`POST ${pattern}/lease`]: leaseRoute({ access: socket.access, path, query }, findObject),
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
    settingsHash: getSettingsHash(c),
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

// ---- leases -------------------------------------------------------------------------------------

/** Returns the object that holds the caller's socket, or undefined if the request names none. */
type FindObject<Context = EdgeContext> = (
  c: Context,
  leaseId: string,
) => LeaseStub | undefined | Promise<LeaseStub | undefined>

/** The part of a socket's route that its lease route repeats. */
interface SocketParameters {
  readonly access: AccessRule
  readonly path: s.Schemas
  readonly query: s.Schemas
}

/**
 * Returns the route that renews the lease of a socket. It has the same access rule as the socket,
 * so the caller has been authorized again by the time that the handler runs.
 */
export function leaseRoute(socketRoute: SocketParameters, findObject: FindObject): Route {
  return route({
    ...socketRoute,
    summary: 'Renew the lease of a socket on a closed edge',
    priority: 'high',
    query: {
      ...socketRoute.query,
      lease: s.described("The lease id from the socket's `renew` message", v.optional(v.string())),
    },
    responses: {
      204: {
        description:
          'The caller still has access, and the lease was renewed if it belongs to the caller',
      },
    },
    async handler(c) {
      // The access check has just issued this lease. An edge without access control issues none.
      const newLease = c.get('lease')
      if (newLease === undefined) {
        return c.body(null, 204)
      }

      // Status 204 only confirms the caller's access. The client learns over its socket whether the
      // lease was renewed, so a socket that we cannot find is not an error here.
      const leaseId = c.req.valid('query').lease ?? ''
      const object = await findObject(c, leaseId)
      if (object === undefined) {
        return c.body(null, 204)
      }

      const isTokenValid = await object.renewLease(leaseId, newLease)
      if (!isTokenValid) {
        // This code makes the client fetch a new token, which is also the cure for a revoked one.
        return refuse(c, 403, 'token-expired', 'the token has been revoked')
      }

      return c.body(null, 204)
    },
  })
}

// ---- third-party clients ------------------------------------------------------------------------

// The features that serve clients such as PeerJS and y-webrtc are in workers/features/compat.

export type CompatObjects = Namespace<Stub<CompatObject>>

interface Bindings extends Env {
  readonly [COMPAT_BINDING]: CompatObjects
}

/** The `objects` of each feature that calls `forwardCompatSocket`. */
export const COMPAT_CLASSES = { [COMPAT_BINDING]: 'CompatObject' }

/** The query of a third-party client's socket. */
export const COMPAT_QUERY = {
  network: s.network,
  token: s.described('The access token, which a closed edge requires', v.optional(v.string())),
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
