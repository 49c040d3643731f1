// The checks that a request must pass before it reaches the handler of its route.

import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import { checkAccess } from './access/route-access.ts'
import type { EdgeContext, Route } from './feature.ts'
import { isUpgrade, refuse } from './refusal.ts'
import { networkName } from './schema.ts'
import { checkBody, checkParameters } from './validation.ts'

/** Checks a request against the declaration of its route. */
export async function checkRoute(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const invalid = checkParameters(c, route)
  if (invalid !== undefined) {
    return invalid
  }

  const isSocketOnly = 101 in route.responses && !(200 in route.responses)
  if (isSocketOnly && !isUpgrade(c.req.raw)) {
    return refuse(c, 426, 'upgrade-required', 'this route is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  }

  const network = requestedNetwork(c, route)
  if (network !== undefined) {
    c.set('network', network)
  }

  // The body is read only after the caller has been admitted.
  const refusal = (await checkAccess(c, route)) ?? (await route.authenticate?.(c))
  return refusal ?? checkBody(c, route)
}

/** The network comes from the standard `network` parameter, or else from the route's own rule. */
function requestedNetwork(c: EdgeContext, route: Route): string | undefined {
  if (route.query?.network === networkName) {
    return c.req.query('network') ?? DEFAULT_NETWORK
  }

  return route.network?.(c)
}
