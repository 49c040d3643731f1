// Tracks the requests that a mesh node has sent to its neighbours and that await an answer, both
// those of its own lookups and those that it forwards. The router (router.ts) owns this table.
// Because the table knows where each answer has to go, requests need no sender address and answers
// need no route.
//
// To "hedge" is to send a request to a second neighbour because the first is slow.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { NEVER } from '../../core/base/units.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { Neighbour } from './types.ts'

/**
 * Maximum number of forwarded requests that may await an answer; further ones are refused as
 * `busy`. A waiting request takes about 100 bytes of memory, plus the record if it is a write.
 */
const MESH_FORWARDED_MAX = 512
/** Maximum number of forwarded requests from a single neighbour that may await an answer. */
const MESH_FORWARDED_PER_NEIGHBOUR_MAX = 64

interface TrackedRequest {
  /** The neighbour for which we forward the request, or undefined if the request is our own. */
  readonly from: RoutingEntry | undefined
  readonly deadlineMs: number
}

/** One transmission of a request. A request can be sent to several neighbours. */
interface SentRequest<Request> {
  readonly request: Request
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
export interface RequestTimer<Request> {
  readonly kind: 'hedge' | 'expired'
  readonly request: Request
  readonly to: RoutingEntry
}

/**
 * Number of finished requests whose tokens are remembered, so that a late answer is not counted as
 * a fault.
 */
const FINISHED_MAX = 256

export class RequestTable<Request extends TrackedRequest> {
  /** Requests that await an answer, by *token*: the number that the answer must repeat. */
  readonly #sent = new Map<number, SentRequest<Request>>()
  /** The neighbours that may still send a late answer, by token. */
  readonly #finished = new BoundedMap<number, Neighbour>(FINISHED_MAX)
  /** For each request, the number of neighbours that may still answer it. */
  readonly #awaitedAnswers = new Map<Request, number>()
  /** For each neighbour, the number of its requests that we are forwarding. */
  readonly #forwardedCounts = new Map<RoutingEntry, number>()
  #wakeAtMs = NEVER

  /** A lower bound on the time at which the next timer is due. */
  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  canForward(from: RoutingEntry): boolean {
    const forwardedCount = this.#forwardedCounts.get(from) ?? 0
    return this.#sent.size < MESH_FORWARDED_MAX && forwardedCount < MESH_FORWARDED_PER_NEIGHBOUR_MAX
  }

  isAwaitingAnswer(request: Request): boolean {
    return this.#awaitedAnswers.has(request)
  }

  isTokenFree(token: number): boolean {
    return !this.#sent.has(token) && !this.#finished.has(token)
  }

  /** Registers a request that is being sent to a neighbour under this token. */
  add(token: number, request: Request, to: RoutingEntry, hedgeAtMs: number | undefined): void {
    const sent = { request, to, hedgeAtMs }
    this.#sent.set(token, sent)

    // A request counts once against its sender's limit, even if it goes to several neighbours.
    if (request.from !== undefined && !this.isAwaitingAnswer(request)) {
      addToCount(this.#forwardedCounts, request.from, 1)
    }

    addToCount(this.#awaitedAnswers, request, 1)
    this.#schedule(sent)
  }

  /**
   * Removes and returns the request that a neighbour is answering. Returns `late` if the request
   * has already finished, and `unexpected` if it was never sent to that neighbour.
   */
  take(token: number, neighbour: Neighbour): Request | 'late' | 'unexpected' {
    const sent = this.#sent.get(token)
    if (sent?.to.neighbour === neighbour) {
      this.#remove(token, sent)
      return sent.request
    }

    if (this.#finished.get(token) !== neighbour) {
      return 'unexpected'
    }

    this.#finished.delete(token)
    return 'late'
  }

  /** Removes and returns the requests whose answers are no longer needed. */
  takeMatching(matches: (request: Request) => boolean): Request[] {
    const requests: Request[] = []
    for (const [token, sent] of this.#sent) {
      if (!matches(sent.request)) {
        continue
      }

      this.#remove(token, sent)
      this.#finished.set(token, sent.to.neighbour)
      requests.push(sent.request)
    }

    return requests
  }

  /** Removes and returns the requests that were sent to a disconnected neighbour. */
  takeSentTo(neighbour: Neighbour): Request[] {
    const requests: Request[] = []
    for (const [token, sent] of this.#sent) {
      if (sent.to.neighbour !== neighbour) {
        continue
      }

      this.#remove(token, sent)
      requests.push(sent.request)
    }

    return requests
  }

  /** Returns the timers that are due, and removes the requests that have expired. */
  takeDue(nowMs: number): RequestTimer<Request>[] {
    const due: RequestTimer<Request>[] = []
    if (this.#wakeAtMs > nowMs) {
      return due
    }

    this.#wakeAtMs = NEVER

    for (const [token, sent] of this.#sent) {
      const { request, to } = sent
      if (request.deadlineMs <= nowMs) {
        this.#remove(token, sent)
        this.#finished.set(token, to.neighbour)
        due.push({ kind: 'expired', request, to })
        continue
      }

      if (sent.hedgeAtMs !== undefined && sent.hedgeAtMs <= nowMs) {
        sent.hedgeAtMs = undefined
        due.push({ kind: 'hedge', request, to })
      }

      this.#schedule(sent)
    }

    return due
  }

  #schedule({ request, hedgeAtMs }: SentRequest<Request>): void {
    this.#wakeAtMs = Math.min(this.#wakeAtMs, request.deadlineMs, hedgeAtMs ?? NEVER)
  }

  #remove(token: number, { request }: SentRequest<Request>): void {
    this.#sent.delete(token)
    addToCount(this.#awaitedAnswers, request, -1)

    if (request.from !== undefined && !this.isAwaitingAnswer(request)) {
      addToCount(this.#forwardedCounts, request.from, -1)
    }

    if (this.#sent.size === 0) {
      this.#wakeAtMs = NEVER
    }
  }
}

/** Changes a count, and removes it from the map when it reaches zero. */
function addToCount<Key>(counts: Map<Key, number>, key: Key, change: number): void {
  const count = (counts.get(key) ?? 0) + change
  if (count === 0) {
    counts.delete(key)
  } else {
    counts.set(key, count)
  }
}
