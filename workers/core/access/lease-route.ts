// The route with which a client renews its *lease*, the time-limited permission to keep a socket
// open on an edge with access control. The route has the same access rule as its socket, so the
// caller has been authorized again by the time that the handler runs.

import type { EdgeContext, LeaseStub, Route } from '../feature.ts'
import { refuse } from '../refusal.ts'
import * as s from '../schema.ts'

/**
 * Returns the route that renews the lease of a socket. Its path is the socket's path followed by
 * `/lease`.
 */
export function leaseRoute(
  socket: Required<Pick<Route, 'access' | 'path' | 'query'>>,
  findObject: (c: EdgeContext) => LeaseStub | undefined | Promise<LeaseStub | undefined>,
): Route {
  return {
    ...socket,
    summary: 'Renew the lease of a socket on a closed edge',
    priority: 'high',
    query: {
      ...socket.query,
      lease: s.described("The lease id from the socket's `renew` message", s.text()),
    },
    responses: {
      204: {
        description:
          'The caller still has access, and the lease was renewed if it belongs to the caller',
      },
    },
    async handler(c) {
      const lease = c.get('lease')
      const object = lease && (await findObject(c))
      if (lease === undefined || object === undefined) {
        return c.body(null, 204)
      }

      const isValid = await object.renewLease(c.req.query('lease') ?? '', lease)
      if (!isValid) {
        return refuse(c, 403, 'token-expired', 'the token has been revoked')
      }

      return c.body(null, 204)
    },
  }
}
