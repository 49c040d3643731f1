// The edges as features use them: requests and sockets to each, and which edges there are.

import type { ReferredEdge } from '../../../protocol/core/edge/bootstrap.ts'
import { OWN_EDGES_MAX } from '../../../protocol/core/failover/limits.ts'
import type { On } from '../api.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Edge } from '../edge/edge.ts'
import { type EdgeRequest, fetchFromEdge } from '../edge/edge-fetch.ts'
import { edgeUrl, mayUseLearntEdges, rankReferredEdges, readReferredEdges, storeReferredEdges } from '../edge/edge-info.ts'
import type { EdgeEvents, Edges } from '../edge/edges.ts'
import { FeatureSocket, type FeatureSocketOptions } from '../edge/feature-socket.ts'

export interface EdgeAccess {
  readonly url: URL
  /** Requests a path of this edge, about this network. Rejects if the edge does not answer. */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /** Like `host.createSocket`, but the socket stays with this edge when the client moves to another. */
  createSocket(options: FeatureSocketOptions): FeatureSocket
}

export interface EdgeDirectory {
  /** Edges that the application named. Others may leave mail for this client at each. */
  readonly named: readonly EdgeAccess[]
  /** Edges that work, the one in use first. */
  readonly working: readonly EdgeAccess[]
  /** Why requests to the edge in use fail right now, if that is known. */
  readonly problem: Error | undefined
  /** A new `trouble` listener is called at once if no edge is known to work. */
  readonly on: On<EdgeEvents>
  /** Called when the application opens something anew: the user may have signed in since `token()` or an edge refused. */
  forgetRefusal(): void
  /** Addresses at which other peers can meet this client. */
  readonly own: readonly string[]
  /** Resolves to where the edge sees this client. Empty if the edge does not say. */
  region(): Promise<string>
  /** Resolves to how often the edge wants reports. 0: never. */
  reportEveryMs(): Promise<number>
  /** True if the client's own edges use https. Then edges without it must not be learnt. */
  readonly isSecure: boolean
  /** Returns the edges that peers named, also in earlier runs of the client. */
  referred(): Promise<readonly ReferredEdge[]>
  /** Replaces them. They are used when no other edge answers. */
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
  const info = () => edges.current.fetchInfo().catch(() => undefined) // Callers have defaults, and the next one asks again.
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
      // The edge of a stranger would let in everyone whom a closed edge refuses.
      if (!mayUseLearntEdges(edges.client) || edges.named.some(({ info }) => info?.isClosed)) return
      storing = storing.then(() => storeReferredEdges(storage, network, referred))
      learnEdges(edges, rankReferredEdges(referred, network))
    },
  }
}

/** Sets the edges that peers name, the best first. */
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

/** Returns the edges where this client is or may be. Others cannot use one below a path, because they know only its origin. */
export function ownEdges({ current, named }: Pick<Edges, 'current' | 'named'>): readonly string[] {
  return [...new Set([current, ...named].map(({ url }) => url.href))]
    .filter((url) => edgeUrl(url, false) === url)
    .slice(0, OWN_EDGES_MAX)
}
