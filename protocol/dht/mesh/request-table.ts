// Tracks the requests that a mesh node has sent to its neighbours and that await an answer, both
// those of its own lookups and those that it forwards. The router (router.ts) owns this table.
// Because the table knows where each answer has to go, requests need no sender address and answers
// need no route.
//
// To "hedge" is to send a request to a second neighbour because the first is slow.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { NEVER } from '../../core/base/units.ts'
import type { MeshAnswer, MeshRequest } from './messages.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Neighbour } from './types.ts'

/**
 * Maximum number of forwarded requests that may await an answer; further ones are refused as
 * `busy`. A waiting request takes about 100 bytes of memory, plus the record if it is a write.
 */
const MESH_FORWARDED_MAX = 512
/** Maximum number of forwarded requests from a single neighbour that may await an answer. */
const MESH_FORWARDED_PER_NEIGHBOUR_MAX = 64

export type PathAnswer = Exclude<MeshAnswer, { kind: 'refused' }>

/**
 * A lookup that this node starts follows several *paths* through the mesh, each beginning at a
 * different neighbour. Exactly one of a path's two methods is called, unless the lookup ends first.
 */
export interface OwnPath {
  /** Neighbours that have already been the first hop of a path in this lookup. */
  readonly firstHops: Set<Neighbour>
  onAnswer(answer: PathAnswer, from: RoutingEntry): void
  /**
   * The path ended without an answer. This is called synchronously if no unused neighbour was left.
   */
  onUnanswered(): void
}

/** The neighbour for which we forward a request, and the token that its answer must carry. */
export interface Requester {
  readonly entry: RoutingEntry
  readonly token: number
}

/** Returns true if a request belongs to one of our own lookups, rather than to a neighbour's. */
export function isOwnPath(origin: Requester | OwnPath): origin is OwnPath {
  return !('entry' in origin)
}

/** A request that we send on, whether it comes from a neighbour or from a lookup of our own. */
export interface ForwardedRequest {
  /** The request as it was received, or as it was built for one of our own paths. */
  readonly message: MeshRequest
  readonly origin: Requester | OwnPath
  readonly deadlineMs: number

  // The router updates the next four fields as it works on the request.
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

  /** Number of neighbours that may still answer. Only this table changes it. */
  inFlightCount: number
  /** Set by the router when it has answered or given up, and by `forget`. */
  isOver: boolean
}

interface SentRequest {
  readonly request: ForwardedRequest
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
export interface RequestTimer {
  readonly kind: 'hedge' | 'expired'
  readonly request: ForwardedRequest
  readonly to: RoutingEntry
}

/**
 * Number of finished requests whose tokens are remembered, so that a late answer is not counted as
 * a fault.
 */
const FINISHED_MAX = 256

export class RequestTable {
  /** Requests that await an answer, by *token*: the number that the answer must repeat. */
  readonly #sent = new Map<number, SentRequest>()
  /** The neighbours that may still send a late answer, by token. */
  readonly #finished = new BoundedMap<number, Neighbour>(FINISHED_MAX)
  /** A lower bound on the time at which the next timer is due. */
  wakeAtMs = NEVER

  canForward(entry: RoutingEntry): boolean {
    return (
      this.#sent.size < MESH_FORWARDED_MAX &&
      entry.forwardedCount < MESH_FORWARDED_PER_NEIGHBOUR_MAX
    )
  }

  isTokenFree(token: number): boolean {
    return !this.#sent.has(token) && !this.#finished.has(token)
  }

  /** Registers a request that is being sent to a neighbour under this token. */
  add(
    token: number,
    request: ForwardedRequest,
    to: RoutingEntry,
    hedgeAtMs: number | undefined,
  ): void {
    const sent = { request, to, hedgeAtMs }
    this.#sent.set(token, sent)

    // A request counts once against its sender's limit, even if it goes to several neighbours.
    if (!isOwnPath(request.origin) && request.inFlightCount === 0) {
      request.origin.entry.forwardedCount++
    }

    request.inFlightCount++
    this.#schedule(sent)
  }

  /**
   * Removes and returns the request that a neighbour is answering. Returns `late` if the request
   * has already finished, and `unexpected` if it was never sent to that neighbour.
   */
  take(token: number, neighbour: Neighbour): ForwardedRequest | 'late' | 'unexpected' {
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

  /** Ends requests whose answers are no longer needed. */
  forget(matches: (request: ForwardedRequest) => boolean): void {
    for (const [token, sent] of this.#sent) {
      if (!matches(sent.request)) {
        continue
      }

      sent.request.isOver = true
      this.#remove(token, sent)
      this.#finished.set(token, sent.to.neighbour)
    }
  }

  /** Removes and returns the requests that were sent to a disconnected neighbour. */
  takeSentTo(neighbour: Neighbour): ForwardedRequest[] {
    const requests: ForwardedRequest[] = []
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
  takeDue(nowMs: number): RequestTimer[] {
    const due: RequestTimer[] = []
    if (this.wakeAtMs > nowMs) {
      return due
    }

    this.wakeAtMs = NEVER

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

  #schedule({ request, hedgeAtMs }: SentRequest): void {
    this.wakeAtMs = Math.min(this.wakeAtMs, request.deadlineMs, hedgeAtMs ?? NEVER)
  }

  #remove(token: number, { request }: SentRequest): void {
    this.#sent.delete(token)
    request.inFlightCount--

    if (!isOwnPath(request.origin) && request.inFlightCount === 0) {
      request.origin.entry.forwardedCount--
    }

    if (this.#sent.size === 0) {
      this.wakeAtMs = NEVER
    }
  }
}
