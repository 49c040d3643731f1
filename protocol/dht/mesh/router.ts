// Routes requests through the mesh, both for neighbours and for our own lookups. A request is
// forwarded to the neighbour closest to its key, and the answer is relayed back. If that neighbour
// refuses, stays silent or returns a forged record, the router tries another, within the request's
// budget of hops, detours and time.
//
// A "detour" is a hop that does not get closer to the key, or that replaces one that failed. A
// lookup consists of several such chains of hops, which are called its "paths". A "thorough" lookup
// is allowed more detours than the normal `MESH_DETOURS`.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { compareDistance } from '../key-space.ts'
import {
  MESH_DETOURS,
  MESH_HOP_MARGIN_MS,
  MESH_LOOKUP_IDS_MAX,
  MESH_NODES_MAX,
  MESH_SILENCE_MS,
  MESH_STORING_NODES,
  MESH_TIME_LEFT_MIN_MS,
  MESH_TRIES_MAX,
  MESH_VERIFYING_MAX,
} from './limits.ts'
import type { MeshAnswer, MeshRefusal, MeshRequest } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { EXPECTED_ANSWERS, incrementHops, isPut, toItemKind } from './request-kinds.ts'
import { RequestTable } from './request-table.ts'
import {
  createRequest,
  isExcludedHop,
  type OwnLookup,
  type OwnPath,
  type PathAnswer,
  type RoutedRequest,
} from './routed-request.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { Neighbour, VerifiedItem } from './types.ts'

/** Why a request can go no further. */
type PathEnd = 'dead-end' | 'out-of-time'

export class RequestRouter {
  readonly #state: NodeState
  /**
   * The most recent lookups that this node has forwarded. Forwarding each only once prevents
   * routing loops.
   */
  readonly #forwardedLookups = new BoundedMap<bigint, true>(MESH_LOOKUP_IDS_MAX)
  readonly #pending = new RequestTable<RoutedRequest>()
  /** Number of verifications in progress, for records to store and for records in answers. */
  #verifyingCount = 0
  #nextToken: number

  constructor(state: NodeState) {
    this.#state = state
    this.#nextToken = randomU32(state.random)
  }

  get wakeAtMs(): number {
    return this.#pending.wakeAtMs
  }

  // ---- paths of our own lookups -----------------------------------------------------------------

  /** Registers a lookup of our own, so that this node does not forward it for others. */
  registerOwnLookup(lookup: bigint): void {
    this.#forwardedLookups.set(lookup, true)
  }

  /** Returns false if the path cannot be sent, because no unused neighbour or no time is left. */
  startPath(message: MeshRequest, path: OwnPath): boolean {
    const request = createRequest(message, path, this.#state.nowMs)
    return this.#sendToNextHop(request) === 'sent'
  }

  /** Stops waiting for the answers to a lookup that has ended. */
  abandonPaths(lookup: OwnLookup): void {
    this.#abandon(({ origin }) => origin.kind === 'own' && origin.lookup === lookup)
  }

  // ---- requests from neighbours -----------------------------------------------------------------

  onRequest(entry: RoutingEntry, message: MeshRequest): void {
    const { links, nowMs } = this.#state
    const refuse = (reason: MeshRefusal) =>
      this.#state.send(entry, { kind: 'refused', token: message.token, reason })

    if (!entry.admitRequest(nowMs)) {
      this.#state.drop('rate-limited', entry.neighbour)
      return refuse('busy')
    }

    // Answer from the local store even if we have had this lookup before. If we refused instead,
    // an attacker who knows the lookup's id could hide a record by sending us a request with that
    // id first.
    const localAnswer = this.#findLocalAnswer(message)
    if (localAnswer !== undefined) {
      return this.#state.send(entry, localAnswer)
    }

    if (!this.#pending.canForward(entry)) {
      return refuse('busy')
    }

    if (this.#forwardedLookups.has(message.lookup)) {
      return refuse('served')
    }

    this.#forwardedLookups.set(message.lookup, true)

    const request = createRequest(
      message,
      { kind: 'neighbour', entry, token: message.token },
      nowMs,
    )

    // A node that is near the key keeps a copy of a write. Any other just passes it on.
    const shouldStore =
      isPut(message.kind) && links.neighbours.countNearerThanUs(message.key) < MESH_STORING_NODES
    if (!shouldStore) {
      return this.#forward(request)
    }

    if (this.#verifyingCount >= MESH_VERIFYING_MAX) {
      return refuse('busy')
    }

    this.#verifyingCount++
    this.#state.verify(toItemKind(message.kind), message.key, message.bytes, (item) =>
      this.#storeAndForward(request, entry, item),
    )
  }

  /** Returns the answer from this node's own store, if that has what the request searches for. */
  #findLocalAnswer({ kind, key, token }: MeshRequest): MeshAnswer | undefined {
    const { store, dateMs } = this.#state

    if (kind === 'findValue') {
      const record = store.record(key, dateMs)
      return record && { kind: 'record', token, hops: 0, bytes: record.bytes }
    }

    if (kind === 'getProviders') {
      const provided = store.providers(key, dateMs).map(({ bytes }) => bytes)
      return provided.length > 0 ? { kind: 'providers', token, hops: 0, provided } : undefined
    }

    return undefined
  }

  /**
   * Stores a verified record and forwards the request. An invalid record is refused and goes no
   * further.
   */
  #storeAndForward(
    request: RoutedRequest,
    entry: RoutingEntry,
    item: VerifiedItem | undefined,
  ): void {
    const { kind, key, token } = request.message
    this.#verifyingCount--

    if (item === undefined) {
      this.#state.reject(entry, 'unverified')
      this.#state.send(entry, { kind: 'refused', token, reason: 'invalid' })
      return
    }

    if (this.#state.store.put(toItemKind(kind), key, item, this.#state.dateMs)) {
      request.copies = 1
    }

    this.#forward(request)
  }

  // ---- forwarding -------------------------------------------------------------------------------

  /** Sends the request to the next neighbour, or ends the path if there is no suitable one. */
  #forward(request: RoutedRequest): void {
    const outcome = this.#sendToNextHop(request)
    if (outcome !== 'sent') {
      this.#endPath(request, outcome)
    }
  }

  #sendToNextHop(request: RoutedRequest): 'sent' | PathEnd {
    const { message, origin, tried } = request
    const { links, nowMs } = this.#state

    const withinMs = Math.floor(request.deadlineMs - nowMs - MESH_HOP_MARGIN_MS)
    if (withinMs < MESH_TIME_LEFT_MIN_MS) {
      return 'out-of-time'
    }

    if (message.hops === 0 || tried.length >= MESH_TRIES_MAX) {
      return 'dead-end'
    }

    const next = links.neighbours.next(message.key, ({ neighbour }) =>
      isExcludedHop(request, neighbour),
    )
    if (next === undefined) {
      return 'dead-end'
    }

    // Each reroute has used up a detour. A hop away from the key needs one too, unless it is such a
    // reroute. Our own paths may begin farther away, because each needs a different first hop.
    const isOwn = origin.kind === 'own'
    const isFarther = !isOwn && compareDistance(next.node, this.#state.self, message.key) >= 0
    const detoursUsed = Math.max(request.reroutes, isFarther ? 1 : 0)
    const detours = message.detours - detoursUsed
    if (detours < 0) {
      return 'dead-end'
    }

    // We have tried a neighbour already, and the next one leads away from the key, so we are near
    // the key. A neighbour there usually refuses because another path of this lookup has reached
    // it, and a search would find nothing new farther away.
    if (isFarther && tried.length > 0 && !isPut(message.kind)) {
      return 'dead-end'
    }

    const token = this.#newToken()
    tried.push(next.neighbour)

    if (isOwn) {
      origin.lookup.addFirstHop(next.neighbour)
    }

    // If this neighbour stays silent, a search with a detour to spare *hedges*: it asks a second
    // neighbour while it keeps waiting for the first. Our own lookups start another path instead.
    const mayHedge = !isOwn && !isPut(message.kind) && detours > 0
    const hedgeAtMs = mayHedge ? nowMs + message.hops * MESH_SILENCE_MS : undefined
    this.#pending.add(token, request, next, hedgeAtMs)
    this.#state.send(next, { ...message, token, hops: message.hops - 1, detours, withinMs })

    return 'sent'
  }

  /**
   * Tries another neighbour after one stayed silent, sent a forged record, or found nothing in a
   * thorough lookup. Each attempt uses up a detour.
   */
  #reroute(request: RoutedRequest): void {
    if (request.isOver) {
      return
    }

    request.reroutes++
    this.#forward(request)
  }

  // ---- answers ----------------------------------------------------------------------------------

  onAnswer(entry: RoutingEntry, answer: MeshAnswer): void {
    const request = this.#pending.take(answer.token, entry.neighbour)

    // We never sent this neighbour a request with that token.
    if (request === 'unexpected') {
      return this.#state.reject(entry, 'unexpected')
    }

    // The answer is of no use any more, but it shows that the neighbour works.
    if (request === 'late') {
      entry.forgiveFault()
      return this.#state.drop('stale', entry.neighbour)
    }

    if (!EXPECTED_ANSWERS[request.message.kind].includes(answer.kind)) {
      this.#state.reject(entry, 'unexpected')
      return this.#forward(request)
    }

    // A refusal comes back quickly, so trying the next neighbour does not count as a reroute.
    if (answer.kind === 'refused') {
      return this.#forward(request)
    }

    entry.forgiveFault()

    if (request.origin.kind === 'own') {
      this.#markAnswered(request)
      return request.origin.onAnswer(answer, entry)
    }

    // Only a thorough lookup has enough detours to try another neighbour after an empty answer.
    const isEmpty = answer.kind === 'nodes' && request.message.kind !== 'findNode'
    const hasSpareDetours = request.message.detours - request.reroutes > MESH_DETOURS
    if (isEmpty && hasSpareDetours) {
      return this.#reroute(request)
    }

    if (answer.kind === 'record') {
      return this.#verifyAnswer(request, entry, answer)
    }

    this.#relayAnswer(request, answer)
  }

  /**
   * Verifies a record before relaying it, so that a forgery travels only one hop and counts against
   * its sender. Nodes near the key also cache immutable records. They do not cache versioned
   * records, because the publisher would not update the cached copies.
   */
  #verifyAnswer(
    request: RoutedRequest,
    entry: RoutingEntry,
    answer: MeshAnswer & { readonly kind: 'record' },
  ): void {
    const { key } = request.message
    const { store, links } = this.#state

    // An unverified record is never relayed, so a node that is too busy treats it as a refusal.
    if (this.#verifyingCount >= MESH_VERIFYING_MAX) {
      return this.#forward(request)
    }

    this.#verifyingCount++
    request.verifyingCount++
    this.#state.verify('record', key, answer.bytes, (item) => {
      this.#verifyingCount--
      request.verifyingCount--

      if (item === undefined) {
        this.#state.reject(entry, 'unverified')
        return this.#reroute(request)
      }

      const isNear = links.neighbours.countNearerThanUs(key) < MESH_STORING_NODES
      if (isNear && item.isImmutable) {
        store.put('record', key, item, this.#state.dateMs)
      }

      this.#relayAnswer(request, answer)
    })
  }

  #relayAnswer(request: RoutedRequest, answer: PathAnswer): void {
    if (request.isOver || request.origin.kind === 'own') {
      return
    }

    this.#markAnswered(request)

    const { entry: to, token } = request.origin
    const hops = incrementHops(answer.hops)

    if (answer.kind !== 'stored') {
      return this.#state.send(to, { ...answer, token, hops })
    }

    // A path cannot have stored more copies than it has hops.
    const copies = request.copies + Math.min(answer.copies, request.message.hops)
    this.#state.send(to, { kind: 'stored', token, hops, copies })
  }

  /**
   * Marks a request as answered, and stops waiting for any other neighbours that it was sent to.
   */
  #markAnswered(request: RoutedRequest): void {
    request.isOver = true
    if (this.#pending.isAwaitingAnswer(request)) {
      this.#abandon((other) => other === request)
    }
  }

  #abandon(matches: (request: RoutedRequest) => boolean): void {
    for (const request of this.#pending.takeMatching(matches)) {
      request.isOver = true
    }
  }

  /** Ends the path here and answers the request, unless another neighbour may still answer. */
  #endPath(request: RoutedRequest, cause: PathEnd): void {
    const mayStillBeAnswered = this.#pending.isAwaitingAnswer(request) || request.verifyingCount > 0
    if (request.isOver || mayStillBeAnswered) {
      return
    }

    request.isOver = true

    const { message, origin } = request
    if (origin.kind === 'own') {
      return origin.onUnanswered()
    }

    const { entry, token } = origin
    // Running out of time is a refusal, unless this node has a stored copy to report.
    if (cause === 'out-of-time' && request.copies === 0) {
      return this.#state.send(entry, { kind: 'refused', token, reason: 'late' })
    }

    if (isPut(message.kind)) {
      return this.#state.send(entry, { kind: 'stored', token, hops: 0, copies: request.copies })
    }

    // For a search for a record or providers, an empty list of nodes means that nothing was found.
    const { neighbours } = this.#state.links
    const nodes =
      message.kind === 'findNode' ? neighbours.nodesNear(message.key, MESH_NODES_MAX) : []
    this.#state.send(entry, { kind: 'nodes', token, hops: 0, nodes })
  }

  // ---- timeouts and lost neighbours -------------------------------------------------------------

  onWake(): void {
    const { links, nowMs } = this.#state
    for (const { kind, request, to } of this.#pending.takeDue(nowMs)) {
      links.onRequestTimeout(to, nowMs)
      if (kind === 'expired') {
        this.#endPath(request, 'out-of-time')
      } else {
        this.#reroute(request)
      }
    }
  }

  /** Abandons the requests that came from this neighbour, and resends those that went to it. */
  onUnlinked(neighbour: Neighbour): void {
    this.#abandon(({ from }) => from?.neighbour === neighbour)

    for (const request of this.#pending.takeSentTo(neighbour)) {
      this.#forward(request)
    }
  }

  /** Returns an unused 32-bit number, by which an answer is matched with its request. */
  #newToken(): number {
    do {
      this.#nextToken = (this.#nextToken + 1) >>> 0
    } while (!this.#pending.isTokenFree(this.#nextToken))

    return this.#nextToken
  }
}
