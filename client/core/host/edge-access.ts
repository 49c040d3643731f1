// An edge as features see it: how to send requests and open sockets to it.

import type { Edge } from '../edge/edge.ts'
import type { EdgeClock } from '../edge/edge-clock.ts'
import { type EdgeRequest, fetchFromEdge } from '../edge/edge-fetch.ts'
import type { EdgeInfo } from '../edge/edge-info.ts'
import type { Edges } from '../edge/edges.ts'
import { FeatureSocket, type FeatureSocketOptions } from '../edge/feature-socket.ts'
import type { Links } from '../link/links.ts'

export interface EdgeAccess {
  readonly url: URL
  /**
   * The reason why requests to this edge currently fail, if it is known. That is the error from
   * getting a token, or else from the last `info()`, or else from the last other request.
   */
  readonly problem: Error | undefined
  /**
   * True if the client's edges appear to restrict access. In that case, assume that a peer has no
   * rights until a room has reported them.
   */
  readonly checksAccess: boolean
  /**
   * The clock for timestamping signed records and checking their expiry. All of the client's edges
   * share it.
   */
  readonly clock: EdgeClock
  /**
   * Resolves to the edge's description of itself, which is cached. Resolves to undefined if the
   * request fails, and `problem` then says why.
   */
  info(): Promise<EdgeInfo | undefined>
  /**
   * Sends a request to the given path, scoped to this client's network. By default, only writes
   * carry the pass, which identifies this client. Rejects if the edge does not respond.
   */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /**
   * Returns a WebSocket that reconnects by itself. Call its `start()` to connect, and its `close()`
   * when done.
   *
   * @example
   * const socket = host.edge.createSocket({
   *   path: `v1/polls/${name}`,
   *   room: name,
   *   onMessage: (bytes) => (isWelcome(bytes) ? socket.markAccepted(PING_MS) : poll.read(bytes)),
   *   onLost: () => poll.setState('offline'),
   *   onEnd: (error) => poll.close(error),
   * })
   * socket.start()
   */
  createSocket(options: FeatureSocketOptions): FeatureSocket
}

interface EdgeContext {
  readonly edges: Edges
  readonly links: Pick<Links, 'hasSeenRights'>
  readonly clock: EdgeClock
}

/**
 * Returns access to the `pinned` edge. Without `pinned`, each call goes to the edge that is in use
 * at that time.
 */
export function createEdgeAccess({ edges, links, clock }: EdgeContext, pinned?: Edge): EdgeAccess {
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
      return usesTokens || links.hasSeenRights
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
