// Implements `host.edge`, through which a feature sends requests and opens sockets to an edge.

import type { Edge } from '../core/edge/edge.ts'
import type { EdgeClock } from '../core/edge/edge-clock.ts'
import { type EdgeRequest, fetchFromEdge } from '../core/edge/edge-fetch.ts'
import type { Edges } from '../core/edge/edges.ts'
import { FeatureSocket } from '../core/edge/feature-socket.ts'
import type { EdgeAccess } from './feature-host.ts'

interface AccessingClient {
  readonly parts: { readonly edges: Edges }
  readonly peering?: { readonly links: { readonly hasSeenRights: boolean } } | undefined
}

/**
 * Returns access to the `pinned` edge. Without `pinned`, each call goes to the edge that is in use
 * at that time.
 */
export function createEdgeAccess(
  client: AccessingClient,
  clock: EdgeClock,
  pinned?: Edge,
): EdgeAccess {
  const { edges } = client.parts
  const edge = () => pinned ?? edges.current

  return {
    get url() {
      return edge().url
    },
    get problem() {
      const tokenError = edges.client.tokens?.problem()
      const { infoError, httpError } = edge()
      return tokenError ?? infoError ?? httpError
    },
    get checksAccess() {
      // We infer this. An application configures tokens for an edge that demands them, and only
      // such an edge reports the rights of a room's members.
      const usesTokens = edges.client.tokens !== undefined
      return usesTokens || client.peering?.links.hasSeenRights === true
    },
    clock,
    info: () => {
      const request = edge().fetchInfo()
      return request.catch(() => undefined) // `problem` reports the error.
    },
    fetch: async (path, init) =>
      pinned ? fetchAndRecordFailure(edges, pinned, path, init) : fetchFromEdge(edge(), path, init),
    createSocket: (options) => new FeatureSocket(edges, pinned, options),
  }
}

/**
 * Failover learns from sockets which edges work. A feature may use a pinned edge over HTTP alone,
 * so we report a server error or a missing response as if that edge had refused a socket.
 */
async function fetchAndRecordFailure(
  edges: Edges,
  edge: Edge,
  path: string,
  init: EdgeRequest | undefined,
): Promise<Response> {
  const recordFailure = () => {
    const isCancelled = init?.signal?.aborted
    if (!isCancelled) {
      edges.recordOutcome(edge, 'refused')
    }
  }

  try {
    const response = await fetchFromEdge(edge, path, init)
    if (response.status >= 500) {
      recordFailure()
    }

    return response
  } catch (error) {
    recordFailure()
    throw error
  }
}
