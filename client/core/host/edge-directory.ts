// The edges as features use them: requests and sockets to each, and which edges there are.

import type { ReferredEdge } from '../../../protocol/core/edge/referred-edge.ts'
import { OWN_EDGES_MAX } from '../../../protocol/core/failover/limits.ts'
import { joinSubprotocols } from '../../../protocol/core/room/join-subprotocols.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { wallClockMs } from '../base/clock.ts'
import type { Edge } from '../edge/edge.ts'
import { type EdgeRequest, fetchFromEdge } from '../edge/edge-fetch.ts'
import { edgeUrl } from '../edge/edge-info.ts'
import { EdgeSocket, type EdgeSocketInput } from '../edge/edge-socket.ts'
import type { Edges } from '../edge/edges.ts'
import {
  mayUseLearntEdges,
  rankReferredEdges,
  readReferredEdges,
  storeReferredEdges,
} from '../edge/referred-edges.ts'

export interface EdgeAccess {
  readonly url: URL
  /** Requests a path of this edge, about this network. Rejects if the edge does not answer. */
  fetch(path: string, init?: EdgeRequest): Promise<Response>
  /** Opens sockets to a path of this edge, for a machine that keeps one open. */
  keepSocket(path: string, dispatch: (input: EdgeSocketInput) => void): EdgeSocket
}

export interface EdgeDirectory {
  /** Edges that the application named. Others may leave mail for this client at each. */
  readonly named: readonly EdgeAccess[]
  /** Edges that work, the one in use first. */
  readonly working: readonly EdgeAccess[]
  onMoved(handler: () => void): void
  /** Opens sockets to a path of the edge in use. The edge admits them as it admits members of this room. */
  keepRoomSocket(path: string, room: string, dispatch: (input: EdgeSocketInput) => void): EdgeSocket
  /** Called when the application opens something anew: the user may have signed in since `token()` or an edge refused. */
  forgetRefusal(): void
  /** Returns the subprotocols for such a socket. */
  joinOffer(pass: string): string[]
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
  /** Calls the handler when an edge fails and no other one is known to work. */
  onTrouble(handler: () => void): void
  /** Calls the handler when a socket opens or closes. `hadFailed`: no edge was known to work before. */
  onOnline(handler: (isOnline: boolean, hadFailed: boolean) => void): void
}

export function edgeDirectory(edges: Edges, onMoved: EdgeDirectory['onMoved']): EdgeDirectory {
  const { network, storage } = edges.client
  let keeping: Promise<unknown> = Promise.resolve()
  const known = new WeakMap<Edge, EdgeAccess>()
  const accessTo = (edge: Edge): EdgeAccess => {
    const access = known.get(edge) ?? edgeAccess(edge, edges)
    known.set(edge, access)
    return access
  }
  const isSecure = () => edges.current.url.protocol === 'https:'
  const info = () => edges.current.ask().catch(() => undefined) // Callers have defaults, and the next one asks again.
  return {
    get named() {
      return edges.named.map(accessTo)
    },
    get working() {
      return (edges.failover?.working ?? [edges.current]).map(accessTo)
    },
    onMoved,
    keepRoomSocket: (path, room, dispatch) => new EdgeSocket({ edges, path, room, dispatch }),
    forgetRefusal: () => edges.forgetRefusal(),
    joinOffer: (pass) => {
      const { bytes: peer, sessionSecret: session } = edges.client.identity
      const [hello, metadata] = [new Uint8Array(), new Uint8Array()]
      return joinSubprotocols({ kind: 'join', version: WIRE_VERSION, peer, session, hello, metadata }, pass)
    },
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
      keeping = keeping.then(() => storeReferredEdges(storage, network, referred))
      learnEdges(edges, rankReferredEdges(referred, network))
    },
    onTrouble: (handler) => {
      edges.onTrouble = handler
      if (edges.isTroubled) handler()
    },
    onOnline: (handler) => {
      const { onlineChanged } = edges
      edges.onlineChanged = () => {
        onlineChanged()
        handler(edges.isOnline, edges.isTroubled)
      }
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
        if (!isAnswered && !init?.signal?.aborted) edges.heard(edge, 'refused')
      }
    },
    keepSocket: (path, dispatch) => new EdgeSocket({ edges, edge, path, dispatch }),
  }
}

/** Returns the edges where this client is or may be. Others cannot use one below a path, because they know only its origin. */
export function ownEdges({ current, named }: Pick<Edges, 'current' | 'named'>): readonly string[] {
  return [...new Set([current, ...named].map(({ url }) => url.href))]
    .filter((url) => edgeUrl(url, false) === url)
    .slice(0, OWN_EDGES_MAX)
}
