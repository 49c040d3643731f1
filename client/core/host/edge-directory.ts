// The client's edges as features see them: which edges there are, and how to send requests and open
// sockets to each.

import type { On } from '../api.ts'
import { oncePer } from '../base/once-per.ts'
import type { Edge } from '../edge/edge.ts'
import { type EdgeRequest, fetchFromEdge } from '../edge/edge-fetch.ts'
import { type EdgeInfo, mayUseDiscoveredEdges } from '../edge/edge-info.ts'
import type { EdgeEvents, Edges } from '../edge/edges.ts'
import { FeatureSocket, type FeatureSocketOptions } from '../edge/feature-socket.ts'
import { redeemVoucher } from '../edge/pass-request.ts'

export interface EdgeAccess {
  readonly url: URL
  /** The reason why requests to this edge currently fail, if it is known. */
  readonly problem: Error | undefined
  /**
   * Resolves to the edge's description of itself, which is cached. Resolves to undefined if the
   * request fails, and `problem` then says why.
   */
  info(): Promise<EdgeInfo | undefined>
  /**
   * Sends a request to the given path, scoped to this client's network. By default, only writes
   * carry the pass. Rejects if the edge does not respond.
   */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /**
   * Gets a pass in exchange for a voucher. Rejects with `not-allowed` if the edge refuses the
   * voucher.
   */
  redeem(voucher: string): Promise<void>
  /**
   * Returns a WebSocket that reconnects by itself. Call its `start()` to connect, and its `close()`
   * when done.
   *
   * @example
   * const socket = host.edge.createSocket({
   *   path: `v1/polls/${name}`,
   *   room: name,
   *   received: (bytes) => (isWelcome(bytes) ? socket.accepted(PING_MS) : poll.receive(bytes)),
   *   lost: () => poll.setState('reconnecting'),
   *   ended: (error) => poll.close(error),
   * })
   * socket.start()
   */
  createSocket(options: FeatureSocketOptions): FeatureSocket
}

export interface EdgeDirectory {
  /** The edges that the application passed to `connect()`. */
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
   * Sets the edges to try when no other edge responds, in order of preference. Returns false, and
   * does nothing, if this client must not use the edges of third parties.
   */
  recommend(urls: readonly string[]): boolean
}

export function edgeDirectory(edges: Edges): EdgeDirectory {
  const accessTo = oncePer((edge: Edge) => edgeAccess(edges, edge))
  return {
    get configured() {
      return edges.configured.map(accessTo)
    },
    get working() {
      return (edges.failover?.working ?? [edges.current]).map(accessTo)
    },
    on: (event, listener) => {
      if (event === 'outage' && edges.hasOutage) {
        ;(listener as EdgeEvents['outage'])()
      }

      return edges.events.add(event, listener)
    },
    forgetRefusal: () => edges.forgetRefusal(),
    recommend: (urls) => recommend(edges, urls),
  }
}

function recommend(edges: Edges, urls: readonly string[]): boolean {
  // Clients of a closed edge ignore recommendations, because a third party's edge would admit users
  // whom the closed edge refuses.
  if (!mayUseDiscoveredEdges(edges.client) || edges.configured.some(({ info }) => info?.isClosed)) {
    return false
  }

  edges.referred = urls.filter((url) => edges.configured.every((edge) => edge.url.href !== url))
  const used = {
    url: edges.current.url.href,
    state: 'healthy',
    inUse: true,
    discovered: false,
  } as const

  const others = edges.referred.map(
    (url) => ({ url, state: 'untried', inUse: false, discovered: true }) as const,
  )
  edges.statusBeforeFailover = others.length === 0 ? undefined : [used, ...others]
  edges.failover?.learn(urls)

  // On a cold start during an outage, the first socket can fail before the stored recommendations
  // have been read.
  if (others.length > 0) {
    void edges.retryFailover()
  }

  return true
}

/**
 * Returns access to the `pinned` edge. Without `pinned`, each call goes to the edge that is in use
 * at that time.
 */
export function edgeAccess(edges: Edges, pinned?: Edge): EdgeAccess {
  const edge = () => pinned ?? edges.current
  return {
    get url() {
      return edge().url
    },
    get problem() {
      return edges.client.tokens?.problem() ?? edge().problem ?? edge().lastFailure
    },
    info: () =>
      edge()
        .fetchInfo()
        .catch(() => undefined), // `problem` reports the error.
    fetch: async (path, init) => {
      let isAnswered = false
      try {
        const response = await fetchFromEdge(edge(), path, init)
        isAnswered = response.status < 500
        return response
      } finally {
        // A feature that addresses particular edges relies on `working`, so we must report this
        // edge's failure to failover.
        if (pinned && !isAnswered && !init?.signal?.aborted) {
          edges.socketEvent(pinned, 'refused')
        }
      }
    },
    redeem: async (voucher) => redeemVoucher(edge(), voucher),
    createSocket: (options) => new FeatureSocket(edges, pinned, options),
  }
}
