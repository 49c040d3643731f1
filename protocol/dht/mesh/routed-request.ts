// A request that the router (router.ts) is sending through the mesh. Either a neighbour sent it to
// us and waits for the answer, or it starts a *path* of one of our own lookups. A lookup follows
// several paths in parallel, each through a different *first hop*.
//
// A `Neighbour` is just the number of a link. Its `RoutingEntry` adds what we know about that node.

import type { MeshAnswer, MeshRequest } from './messages.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { Neighbour } from './types.ts'

export type PathAnswer = Exclude<MeshAnswer, { kind: 'refused' }>

/** What the router needs from one of our own lookups. */
export interface OwnLookup {
  hasUsedFirstHop(neighbour: Neighbour): boolean
  addFirstHop(neighbour: Neighbour): void
}

/** The router calls one of the two methods, unless the lookup ends first. */
export interface PathListener {
  onAnswer(answer: PathAnswer, answeredBy: RoutingEntry): void
  onUnanswered(): void
}

export interface OwnPath extends PathListener {
  readonly kind: 'own'
  readonly lookup: OwnLookup
}

/** The neighbour for which we forward a request, and the token that its answer must carry. */
interface Requester {
  readonly kind: 'neighbour'
  readonly entry: RoutingEntry
  readonly token: number
}

type RequestOrigin = Requester | OwnPath

/** Only the router changes a request. */
export interface RoutedRequest {
  /** The request as it was received, or as it was built for one of our own paths. */
  readonly message: MeshRequest
  readonly origin: RequestOrigin
  readonly deadlineMs: number
  /** The neighbours that the request has been sent to. */
  readonly tried: Neighbour[]
  /** Number of retries that have each cost one of the request's detours. */
  paidRetries: number
  /** For a write, true if this node has stored a copy itself. */
  isStoredHere: boolean
  /** Number of records that neighbours have answered with, and that are still being verified. */
  unverifiedAnswers: number
  /** True if we have discarded such a record because we were too busy to verify it. */
  hasDiscardedAnswer: boolean
  /** True once the request has been answered or abandoned. */
  isOver: boolean
}

export function createRequest(
  message: MeshRequest,
  origin: RequestOrigin,
  nowMs: number,
): RoutedRequest {
  return {
    message,
    origin,
    deadlineMs: nowMs + message.withinMs,
    tried: [],
    paidRetries: 0,
    isStoredHere: false,
    unverifiedAnswers: 0,
    hasDiscardedAnswer: false,
    isOver: false,
  }
}

/** Returns the neighbour that sent us the request, or undefined if the request is our own. */
export function findRequester({ origin }: RoutedRequest): RoutingEntry | undefined {
  return origin.kind === 'neighbour' ? origin.entry : undefined
}

/**
 * A request goes to each neighbour only once, and never returns to its sender. A path of our own
 * also avoids the first hops of its lookup's other paths.
 */
export function isExcludedHop({ origin, tried }: RoutedRequest, neighbour: Neighbour): boolean {
  if (tried.includes(neighbour)) {
    return true
  }

  return origin.kind === 'own'
    ? origin.lookup.hasUsedFirstHop(neighbour)
    : neighbour === origin.entry.neighbour
}
