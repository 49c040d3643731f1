// The route with which a client renews its *lease*, the time-limited permission to keep a socket
// open on an edge with access control. The route has the same access rule as its socket, so the
// caller has been authorized again by the time that the handler runs.

import type { AccessRule, EdgeContext, LeaseStub, Route } from '../feature.ts'
import { refuse } from '../refusal.ts'
import * as s from '../schema.ts'

/** Returns the object that holds the caller's socket, or undefined if the request names none. */
export type FindObject = (c: EdgeContext) => LeaseStub | undefined | Promise<LeaseStub | undefined>

/** The part of a socket's route that its lease route repeats. */
export interface SocketParameters {
  readonly access: AccessRule
  readonly path: Readonly<Record<string, s.Schema>>
  readonly query: Readonly<Record<string, s.Schema>>
}

/**
 * Returns the route that renews the lease of a socket. Its path is the socket's path followed by
 * `/lease`.
 */
export function leaseRoute(socketRoute: SocketParameters, findObject: FindObject): Route {
  return {
    ...socketRoute,
    summary: 'Renew the lease of a socket on a closed edge',
    priority: 'high',
    query: {
      ...socketRoute.query,
      lease: s.described("The lease id from the socket's `renew` message", s.text()),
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
      const object = await findObject(c)
      if (object === undefined) {
        return c.body(null, 204)
      }

      const leaseId = c.req.query('lease') ?? ''
      const isTokenValid = await object.renewLease(leaseId, newLease)
      if (!isTokenValid) {
        // This code makes the client fetch a new token, which is also the cure for a revoked one.
        return refuse(c, 403, 'token-expired', 'the token has been revoked')
      }

      return c.body(null, 204)
    },
  }
}
