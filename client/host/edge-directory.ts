// All of a client's edges, for features that use several, or that decide which one the client uses.

import type { On } from '../core/api.ts'
import { oncePer } from '../core/base/once-per.ts'
import { mayUseDiscoveredEdges } from '../core/edge/discovered-edges.ts'
import type { Edge } from '../core/edge/edge.ts'
import type { EdgeEvents, Edges } from '../core/edge/edges.ts'
import { obtainPass } from '../core/edge/pass-request.ts'
import { getClient } from '../runtime/client.ts'
import { createEdgeAccess } from './edge-access.ts'
import type { EdgeAccess, FeatureHost } from './feature-host.ts'

export interface EdgeDirectory {
  /** The edges that the application passed to `createClient()`. */
  readonly configured: readonly EdgeAccess[]
  /** The edges that are working, starting with the one in use. */
  readonly working: readonly EdgeAccess[]
  /** An `outage` listener that is added during an outage is called at once. */
  readonly on: On<EdgeEvents>
  /**
   * Clears earlier refusals by `token()` or an edge. Call this when the application opens a new
   * resource, because the user may have signed in since.
   */
  forgetRefusal(): void
  /**
   * Starts to get a pass from the edge in use, unless we have one. A failure is left to the socket
   * or request that needs the pass, which tries again.
   */
  prefetchPass(): void
  /**
   * Sets the edges to try when no other edge responds, in order of preference. Returns false, and
   * does nothing, if this client must not use the edges of third parties.
   */
  recommend(urls: readonly string[]): boolean
}

/** An edge is always represented by the same object, so a feature can use it as a key. */
export const getEdges = /* @__PURE__ */ oncePer((host: FeatureHost): EdgeDirectory => {
  const client = getClient(host.waypost)
  const { edges } = client.parts
  const accessTo = oncePer((edge: Edge) => createEdgeAccess(client, host.edge.clock, edge))

  return {
    get configured() {
      return edges.configured.map(accessTo)
    },
    get working() {
      return (edges.failover?.working ?? [edges.current]).map(accessTo)
    },
    on: (event, listener, options) => {
      if (event === 'outage' && edges.hasOutage && !options?.signal?.aborted) {
        const onOutage = listener as EdgeEvents['outage']
        onOutage()
      }

      return edges.events.add(event, listener, options)
    },
    forgetRefusal: () => edges.forgetDenials(),
    prefetchPass: () => void obtainPass(edges.current).catch(() => {}),
    recommend: (urls) => recommendEdges(edges, urls),
  }
})

/** Implements `EdgeDirectory.recommend`. */
export function recommendEdges(edges: Edges, urls: readonly string[]): boolean {
  // The clients of a closed edge ignore recommendations, because a third party's edge would admit
  // users whom it refuses.
  const hasClosedEdge = edges.configured.some(({ info }) => info?.checksAccess)
  if (!mayUseDiscoveredEdges(edges.client) || hasClosedEdge) {
    return false
  }

  edges.failover?.setRecommended(urls)
  return true
}
