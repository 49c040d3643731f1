// The client's edges as features see them: which edges there are, and how to send requests and open sockets to each.

import type { ReferredEdge } from '../../../protocol/core/edge/bootstrap.ts'
import { OWN_EDGES_MAX } from '../../../protocol/core/failover/limits.ts'
import type { On } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Edge } from '../edge/edge.ts'
import { type EdgeRequest, fetchFromEdge } from '../edge/edge-fetch.ts'
import {
  edgeUrl,
  mayUseLearntEdges,
  rankReferredEdges,
  readReferredEdges,
  storeReferredEdges,
} from '../edge/edge-info.ts'
import type { EdgeEvents, Edges } from '../edge/edges.ts'
import { FeatureSocket, type FeatureSocketOptions } from '../edge/feature-socket.ts'

export interface EdgeAccess {
  readonly url: URL
  /** Sends a request to the given path on this edge, scoped to this client's network. Rejects if the edge does not respond. */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /** Like `host.createSocket`, but the socket stays with this edge when the client moves to another. */
  createSocket(options: FeatureSocketOptions): FeatureSocket
}

export interface EdgeDirectory {
  /** The edges that the application configured. The client can be reached at each of them. */
  readonly named: readonly EdgeAccess[]
  /** The edges that are working, starting with the one in use. */
  readonly working: readonly EdgeAccess[]
  /** Why requests to the edge in use fail right now, if that is known. */
  readonly problem: Error | undefined
  /** A new `trouble` listener is called at once if no edge is known to work. */
  readonly on: On<EdgeEvents>
  /** Call this when the application opens something new, because the user may have signed in since `token()` or an edge refused it. */
  forgetRefusal(): void
  /** The URLs of the edges at which other peers can reach this client. */
  readonly own: readonly string[]
  /** Resolves to this client's region, as detected by the edge. Empty if unknown. */
  region(): Promise<string>
  /** Resolves to the interval at which the edge expects reports, or to 0 if reporting is disabled. */
  reportEveryMs(): Promise<number>
  /** True if the edge in use has an https URL. In that case, edges on plain http must be ignored. */
  readonly isSecure: boolean
  /** Returns the edges that peers have recommended, including in earlier sessions. */
  referred(): Promise<readonly ReferredEdge[]>
  /** Replaces the edges that peers have recommended. They are used when no other edge answers. */
  learn(edges: readonly ReferredEdge[]): void
}

export function edgeDirectory(edges: Edges): EdgeDirectory {
  const { network, storage } = edges.client
  let storing: Promise<unknown> = Promise.resolve()
  const known = new WeakMap<Edge, EdgeAccess>()
  const accessTo = (edge: Edge): EdgeAccess => {
    const access = known.get(edge) ?? edgeAccess(edge, edges)
    known.set(edge, access)
    return access
  }
  const isSecure = () => edges.current.url.protocol === 'https:'
  const info = () => edges.current.fetchInfo().catch(() => undefined) // Callers have defaults, and the next call tries again.
  return {
    get named() {
      return edges.named.map(accessTo)
    },
    get working() {
      return (edges.failover?.working ?? [edges.current]).map(accessTo)
    },
    get problem() {
      return edges.problem
    },
    on: (event, listener) => {
      if (event === 'trouble' && edges.isTroubled) (listener as EdgeEvents['trouble'])()
      return edges.events.add(event, listener)
    },
    forgetRefusal: () => edges.forgetRefusal(),
    get own() {
      return ownEdges(edges)
    },
    region: async () => (await info())?.region ?? '',
    reportEveryMs: async () => (await info())?.reportEveryMs ?? 0,
    get isSecure() {
      return isSecure()
    },
    referred: () => readReferredEdges(storage, network, isSecure(), wallClockMs()),
    learn: (referred) => {
      // Clients of a closed edge ignore recommendations, because a third party's edge would admit users whom the closed edge refuses.
      if (!mayUseLearntEdges(edges.client) || edges.named.some(({ info }) => info?.isClosed)) return
      storing = storing.then(() => storeReferredEdges(storage, network, referred))
      learnEdges(edges, rankReferredEdges(referred, network))
    },
  }
}

/** Sets the edges that peers recommend, in order of preference. */
export function learnEdges(edges: Edges, urls: readonly string[]): void {
  edges.referred = urls.filter((url) => edges.named.every((edge) => edge.url.href !== url))
  const used = { url: edges.current.url.href, state: 'healthy', inUse: true, learnt: false } as const
  const others = edges.referred.map((url) => ({ url, state: 'untried', inUse: false, learnt: true }) as const)
  edges.statusBeforeFailover = others.length === 0 ? undefined : [used, ...others]
  edges.failover?.learn(urls)
}

function edgeAccess(edge: Edge, edges: Edges): EdgeAccess {
  return {
    url: edge.url,
    fetch: async (path, init) => {
      let isAnswered = false
      try {
        const response = await fetchFromEdge(edge, path, init)
        isAnswered = response.status < 500
        return response
      } finally {
        if (!isAnswered && !init?.signal?.aborted) edges.socketEvent(edge, 'refused')
      }
    },
    createSocket: (options) => new FeatureSocket(edges, edge, options),
  }
}

/**
 * Returns the edges at which this client is or may be connected. An edge whose URL includes a path is left out, because peers exchange only
 * origins.
 */
export function ownEdges({ current, named }: Pick<Edges, 'current' | 'named'>): readonly string[] {
  return [...new Set([current, ...named].map(({ url }) => url.href))]
    .filter((url) => edgeUrl(url, false) === url)
    .slice(0, OWN_EDGES_MAX)
}
