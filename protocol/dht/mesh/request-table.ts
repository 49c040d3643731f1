// The requests that a node is sending through the mesh, for a neighbour or for a path of its own
// lookups, and the table of those that await an answer. Because the table knows where each answer
// has to go, requests need no sender address and answers need no route. A request that is hedged
// has several transmissions.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { addToCount } from '../../core/base/containers/collections.ts'
import { NEVER } from '../../core/base/units.ts'
import type { MeshAnswer, MeshRequest } from './messages.ts'
import type { RoutingEntry } from './routing-table.ts'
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

// ---- the requests that await an answer ----------------------------------------------------------

/**
 * While this many transmissions await an answer, including our own, we refuse to forward further
 * requests. Each takes about 100 bytes of memory, plus the record if it is a write.
 */
const TRANSMISSIONS_MAX = 512
/** Maximum number of forwarded requests from a single neighbour that may await an answer. */
const MESH_FORWARDED_PER_NEIGHBOUR_MAX = 64

interface Transmission {
  readonly request: RoutedRequest
  readonly to: RoutingEntry
  /**
   * When to send the request to a second neighbour too. Undefined if that has already happened, or
   * is not allowed for this request.
   */
  hedgeAtMs: number | undefined
}

/**
 * `hedge` means that the neighbour is slow and another should be tried too. `expired` means that
 * the deadline has passed.
 */
interface RequestTimer {
  readonly kind: 'hedge' | 'expired'
  readonly request: RoutedRequest
  readonly to: RoutingEntry
}

/**
 * Number of finished requests whose tokens are remembered, so that a late answer is not counted as
 * a fault.
 */
const FINISHED_MAX = 256

export class RequestTable {
  /** The transmissions that await an answer, by the token that the answer must repeat. */
  readonly #transmissions = new Map<number, Transmission>()
  /** The neighbours that may still send a late answer, by token. */
  readonly #finished = new BoundedMap<number, Neighbour>(FINISHED_MAX)
  /** For each request, the number of neighbours that may still answer it. */
  readonly #awaitedAnswers = new Map<RoutedRequest, number>()
  /** For each neighbour, the number of its requests that we are forwarding. */
  readonly #forwardedCounts = new Map<RoutingEntry, number>()
  #wakeAtMs = NEVER

  /** A lower bound on the time at which the next timer is due. */
  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  canForward(from: RoutingEntry): boolean {
    const forwardedCount = this.#forwardedCounts.get(from) ?? 0
    return (
      this.#transmissions.size < TRANSMISSIONS_MAX &&
      forwardedCount < MESH_FORWARDED_PER_NEIGHBOUR_MAX
    )
  }

  isAwaitingAnswer(request: RoutedRequest): boolean {
    return this.#awaitedAnswers.has(request)
  }

  isTokenFree(token: number): boolean {
    return !this.#transmissions.has(token) && !this.#finished.has(token)
  }

  /** Registers a request that is being sent to a neighbour under this token. */
  add(
    token: number,
    request: RoutedRequest,
    to: RoutingEntry,
    hedgeAtMs: number | undefined,
  ): void {
    const transmission = { request, to, hedgeAtMs }
    this.#transmissions.set(token, transmission)

    // A request counts once against its sender's limit, even if it goes to several neighbours.
    const requester = findRequester(request)
    if (requester !== undefined && !this.isAwaitingAnswer(request)) {
      addToCount(this.#forwardedCounts, requester, 1)
    }

    addToCount(this.#awaitedAnswers, request, 1)
    this.#schedule(transmission)
  }

  /**
   * Removes and returns the request that a neighbour is answering. Returns `late` if the request
   * has already finished, and `unexpected` if it was never sent to that neighbour.
   */
  take(token: number, neighbour: Neighbour): RoutedRequest | 'late' | 'unexpected' {
    const transmission = this.#transmissions.get(token)
    if (transmission?.to.neighbour === neighbour) {
      this.#remove(token, transmission)
      return transmission.request
    }

    if (this.#finished.get(token) !== neighbour) {
      return 'unexpected'
    }

    this.#finished.delete(token)
    return 'late'
  }

  /** Stops waiting for the matching requests. Returns each of them once per transmission. */
  takeMatching(matches: (request: RoutedRequest) => boolean): RoutedRequest[] {
    const requests: RoutedRequest[] = []
    for (const [token, transmission] of this.#transmissions) {
      if (!matches(transmission.request)) {
        continue
      }

      this.#remove(token, transmission)
      this.#finished.set(token, transmission.to.neighbour)
      requests.push(transmission.request)
    }

    return requests
  }

  /** Removes and returns the requests that were sent to a disconnected neighbour. */
  takeSentTo(neighbour: Neighbour): RoutedRequest[] {
    const requests: RoutedRequest[] = []
    for (const [token, transmission] of this.#transmissions) {
      if (transmission.to.neighbour !== neighbour) {
        continue
      }

      this.#remove(token, transmission)
      requests.push(transmission.request)
    }

    return requests
  }

  /** Returns a timer for each transmission that is due, and removes those that have expired. */
  takeDue(nowMs: number): RequestTimer[] {
    const due: RequestTimer[] = []
    if (this.#wakeAtMs > nowMs) {
      return due
    }

    this.#wakeAtMs = NEVER

    for (const [token, transmission] of this.#transmissions) {
      const { request, to } = transmission
      if (request.deadlineMs <= nowMs) {
        this.#remove(token, transmission)
        this.#finished.set(token, to.neighbour)
        due.push({ kind: 'expired', request, to })
        continue
      }

      if (transmission.hedgeAtMs !== undefined && transmission.hedgeAtMs <= nowMs) {
        transmission.hedgeAtMs = undefined
        due.push({ kind: 'hedge', request, to })
      }

      this.#schedule(transmission)
    }

    return due
  }

  #schedule({ request, hedgeAtMs }: Transmission): void {
    this.#wakeAtMs = Math.min(this.#wakeAtMs, request.deadlineMs, hedgeAtMs ?? NEVER)
  }

  #remove(token: number, { request }: Transmission): void {
    this.#transmissions.delete(token)
    addToCount(this.#awaitedAnswers, request, -1)

    const requester = findRequester(request)
    if (requester !== undefined && !this.isAwaitingAnswer(request)) {
      addToCount(this.#forwardedCounts, requester, -1)
    }

    if (this.#transmissions.size === 0) {
      this.#wakeAtMs = NEVER
    }
  }
}
