// A request that the router (router.ts) is sending through the mesh. It has one of two origins: a
// neighbour sent it to us and waits for the answer, or it starts a *path* of one of our own
// lookups. A lookup follows several paths in parallel, each through a different *first hop*.

import type { MeshAnswer, MeshRequest } from './messages.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { Neighbour } from './types.ts'

export type PathAnswer = Exclude<MeshAnswer, { kind: 'refused' }>

/** What the router needs from one of our own lookups. */
export interface OwnLookup {
  hasUsedFirstHop(neighbour: Neighbour): boolean
  addFirstHop(neighbour: Neighbour): void
}

/** Once the path has been sent, exactly one method is called, unless the lookup ends first. */
export interface OwnPath {
  readonly kind: 'own'
  readonly lookup: OwnLookup
  onAnswer(answer: PathAnswer, from: RoutingEntry): void
  onUnanswered(): void
}

/** The neighbour for which we forward a request, and the token that its answer must carry. */
interface Requester {
  readonly kind: 'neighbour'
  readonly entry: RoutingEntry
  readonly token: number
}

/** Only the router changes a request. */
export interface RoutedRequest {
  /** The request as it was received, or as it was built for one of our own paths. */
  readonly message: MeshRequest
  readonly origin: Requester | OwnPath
  /** The neighbour that sent the request, or undefined if the request is our own. */
  readonly from: RoutingEntry | undefined
  readonly deadlineMs: number
  /** The neighbours that the request has been sent to. */
  readonly tried: Neighbour[]
  /**
   * How often the request was rerouted because a neighbour did not answer, sent a forged record, or
   * found nothing.
   */
  reroutes: number
  /** For a write, the number of copies of the record that this node has stored itself. */
  copies: 0 | 1
  /** Number of answers whose signatures are being verified. */
  verifyingCount: number
  /** True once the request has been answered or abandoned. */
  isOver: boolean
}

export function createRequest(
  message: MeshRequest,
  origin: RoutedRequest['origin'],
  nowMs: number,
): RoutedRequest {
  return {
    message,
    origin,
    from: origin.kind === 'neighbour' ? origin.entry : undefined,
    deadlineMs: nowMs + message.withinMs,
    tried: [],
    reroutes: 0,
    copies: 0,
    verifyingCount: 0,
    isOver: false,
  }
}

/**
 * A request never returns to its sender, and goes to each neighbour only once. A path of our own
 * also avoids the first hops of its lookup's other paths.
 */
export function isExcludedHop({ origin, tried }: RoutedRequest, neighbour: Neighbour): boolean {
  if (origin.kind === 'own') {
    return origin.lookup.hasUsedFirstHop(neighbour)
  }

  return neighbour === origin.entry.neighbour || tried.includes(neighbour)
}
