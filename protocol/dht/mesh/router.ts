// Routes requests through the mesh, both for neighbours and for the paths of our own lookups. A
// request is forwarded to the neighbour closest to its key, and the answer is relayed back.
//
// If that neighbour refuses, answers wrongly or disconnects, the router tries another. If it stays
// silent, the router may hedge, and takes the first good answer.
//
// Each request carries a small budget of detours. A hop that leads away from the key costs one, and
// so do a hedge and a retry after a forged record or a doubtful "not found". Other retries are
// free.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { compareDistance } from '../key-space.ts'
import {
  MESH_DETOURS,
  MESH_HOP_MARGIN_MS,
  MESH_LOOKUP_IDS_MAX,
  MESH_NODES_MAX,
  MESH_SILENCE_MS,
  MESH_TIME_LEFT_MIN_MS,
  MESH_TRIES_MAX,
  MESH_VERIFYING_MAX,
} from './limits.ts'
import {
  EXPECTED_ANSWERS,
  incrementHops,
  isPut,
  type MeshAnswer,
  type MeshRefusal,
  type MeshRequest,
  toItemKind,
} from './messages.ts'
import type { NodeState } from './node-state.ts'
import {
  createRequest,
  findRequester,
  isExcludedHop,
  type OwnLookup,
  type OwnPath,
  type PathAnswer,
  RequestTable,
  type RoutedRequest,
} from './request-table.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Neighbour, VerifiedItem } from './types.ts'

export class RequestRouter {
  /** How many requests we have answered from our own copies. */
  answered = 0
  readonly #state: NodeState
  /**
   * The most recent lookups that this node has forwarded. Forwarding each only once prevents
   * routing loops.
   */
  readonly #forwardedLookups = new BoundedMap<bigint, true>(MESH_LOOKUP_IDS_MAX)
  readonly #pending = new RequestTable()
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
    const hop = chooseNextHop(request, this.#state)
    if (hop === 'dead-end' || hop === 'out-of-time') {
      return false
    }

    this.#send(request, hop)
    return true
  }

  /** Stops waiting for the answers to a lookup that has ended. */
  abandonPaths(lookup: OwnLookup): void {
    this.#abandon(({ origin }) => origin.kind === 'own' && origin.lookup === lookup)
  }

  // ---- requests from neighbours -----------------------------------------------------------------

  onRequest(requester: RoutingEntry, message: MeshRequest): void {
    const { nowMs } = this.#state
    const refuse = (reason: MeshRefusal) =>
      this.#state.send(requester, { kind: 'refused', token: message.token, reason })

    if (!requester.admitRequest(nowMs)) {
      this.#state.drop('rate-limited', requester.neighbour)
      return refuse('busy')
    }

    // Answer from the local store even if we have had this lookup before. If we refused instead,
    // an attacker who knows the lookup's id could hide a record by sending us a request with that
    // id first.
    const localAnswer = answerFromStore(message, this.#state)
    if (localAnswer !== undefined) {
      this.answered++
      return this.#state.send(requester, localAnswer)
    }

    if (!this.#pending.canForward(requester)) {
      return refuse('busy')
    }

    // The lookup has passed through this node before, on this path or another.
    if (this.#forwardedLookups.has(message.lookup)) {
      return refuse('served')
    }

    this.#forwardedLookups.set(message.lookup, true)

    const request = createRequest(
      message,
      { kind: 'neighbour', entry: requester, token: message.token },
      nowMs,
    )

    // A node that is near the key keeps a copy of a write. Any other just passes it on.
    if (!isPut(message.kind) || !this.#state.isNear(message.key)) {
      return this.#forward(request)
    }

    if (this.#isTooBusyToVerify) {
      return refuse('busy')
    }

    this.#verify(message, message.bytes, (item) => this.#storeAndForward(request, requester, item))
  }

  /**
   * Stores a verified record and forwards the request. An invalid record is refused and goes no
   * further.
   */
  #storeAndForward(
    request: RoutedRequest,
    requester: RoutingEntry,
    item: VerifiedItem | undefined,
  ): void {
    const { kind, key, token } = request.message

    if (item === undefined) {
      this.#state.penalize(requester, 'unverified')
      this.#state.send(requester, { kind: 'refused', token, reason: 'invalid' })
      return
    }

    request.isStoredHere = this.#state.store.put(toItemKind(kind), key, item, this.#state.dateMs)
    this.#forward(request)
  }

  // ---- forwarding -------------------------------------------------------------------------------

  /** Sends the request to the next neighbour, or ends the path if there is no suitable one. */
  #forward(request: RoutedRequest): void {
    const hop = chooseNextHop(request, this.#state)
    if (hop === 'dead-end' || hop === 'out-of-time') {
      this.#endPath(request, hop)
    } else {
      this.#send(request, hop)
    }
  }

  /** Retries at the cost of one detour. If the request has none left, it goes no further. */
  #spendDetourAndForward(request: RoutedRequest): void {
    if (!request.isOver) {
      request.paidRetries++
      this.#forward(request)
    }
  }

  #send(request: RoutedRequest, { to, budget, hedgeAtMs }: NextHop): void {
    request.tried.push(to.neighbour)

    if (request.origin.kind === 'own') {
      request.origin.lookup.addFirstHop(to.neighbour)
    }

    const token = this.#newToken()
    this.#pending.add(token, request, to, hedgeAtMs)
    this.#state.send(to, { ...request.message, ...budget, token })
  }

  // ---- answers ----------------------------------------------------------------------------------

  onAnswer(responder: RoutingEntry, answer: MeshAnswer): void {
    const match = this.#pending.take(answer.token, responder.neighbour)

    // We never sent this neighbour a request with that token.
    if (match === 'unexpected') {
      return this.#state.penalize(responder, 'unexpected')
    }

    // The answer is of no use any more, but it shows that the neighbour works.
    if (match === 'late') {
      responder.forgiveFault()
      return this.#state.drop('stale', responder.neighbour)
    }

    this.#onAwaitedAnswer(match, responder, answer)
  }

  #onAwaitedAnswer(request: RoutedRequest, responder: RoutingEntry, answer: MeshAnswer): void {
    if (!EXPECTED_ANSWERS[request.message.kind].includes(answer.kind)) {
      this.#state.penalize(responder, 'unexpected')
      return this.#forward(request)
    }

    if (answer.kind === 'refused') {
      return this.#forward(request)
    }

    responder.forgiveFault()

    if (request.origin.kind === 'own') {
      this.#markAnswered(request)
      return request.origin.onAnswer(answer, responder)
    }

    // A search for a record or for providers is answered with `nodes` if it has found nothing. A
    // thorough search, which has extra detours, does not take one neighbour's word for that.
    const hasFoundNothing = answer.kind === 'nodes' && request.message.kind !== 'findNode'
    if (hasFoundNothing && isThorough(request)) {
      return this.#spendDetourAndForward(request)
    }

    if (answer.kind === 'record') {
      return this.#verifyAnswer(request, responder, answer)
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
    responder: RoutingEntry,
    answer: MeshAnswer & { readonly kind: 'record' },
  ): void {
    // An unverified record is never relayed, so a node that is too busy treats it as a refusal. If
    // the path then ends here, `hasDiscardedAnswer` makes us answer `busy` rather than "not found".
    if (this.#isTooBusyToVerify) {
      request.hasDiscardedAnswer = true
      return this.#forward(request)
    }

    request.unverifiedAnswers++
    this.#verify(request.message, answer.bytes, (item) => {
      request.unverifiedAnswers--

      if (item === undefined) {
        this.#state.penalize(responder, 'unverified')
        return this.#spendDetourAndForward(request)
      }

      const { key } = request.message
      if (item.isImmutable && this.#state.isNear(key)) {
        this.#state.store.put('record', key, item, this.#state.dateMs)
      }

      this.#relayAnswer(request, answer)
    })
  }

  #relayAnswer(request: RoutedRequest, answer: PathAnswer): void {
    if (request.isOver || request.origin.kind === 'own') {
      return
    }

    this.#markAnswered(request)

    const { entry: requester, token } = request.origin
    const hops = incrementHops(answer.hops)

    if (answer.kind !== 'stored') {
      return this.#state.send(requester, { ...answer, token, hops })
    }

    // The neighbour may exaggerate. Each hop after us can have stored only one copy.
    const hopsLeft = request.message.hops
    const copiesBeyond = Math.min(answer.copies, hopsLeft)
    const copies = request.isStoredHere ? copiesBeyond + 1 : copiesBeyond
    this.#state.send(requester, { kind: 'stored', token, hops, copies })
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
    const mayStillBeAnswered =
      this.#pending.isAwaitingAnswer(request) || request.unverifiedAnswers > 0
    if (request.isOver || mayStillBeAnswered) {
      return
    }

    request.isOver = true

    const { origin } = request
    if (origin.kind === 'own') {
      origin.onUnanswered()
    } else {
      this.#state.send(origin.entry, answerAtPathEnd(request, cause, this.#state))
    }
  }

  // ---- verifying and storing --------------------------------------------------------------------

  get #isTooBusyToVerify(): boolean {
    return this.#verifyingCount >= MESH_VERIFYING_MAX
  }

  /** Verifies the item that a request stores or has found. An invalid one yields undefined. */
  #verify(
    { kind, key }: MeshRequest,
    bytes: Uint8Array,
    onVerified: (item: VerifiedItem | undefined) => void,
  ): void {
    this.#verifyingCount++
    this.#state.verify(toItemKind(kind), key, bytes, (item) => {
      this.#verifyingCount--
      onVerified(item)
    })
  }

  // ---- timeouts and lost neighbours -------------------------------------------------------------

  /** Ends the requests that have expired, and hedges those whose neighbour is slow to answer. */
  onWake(): void {
    const { links, nowMs } = this.#state
    for (const { kind, request, to } of this.#pending.takeDue(nowMs)) {
      links.onRequestTimeout(to, nowMs)
      if (kind === 'expired') {
        this.#endPath(request, 'out-of-time')
      } else {
        this.#spendDetourAndForward(request)
      }
    }
  }

  /** Abandons the requests that came from this neighbour, and resends those that went to it. */
  onUnlinked(neighbour: Neighbour): void {
    this.#abandon((request) => findRequester(request)?.neighbour === neighbour)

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

// ---- the next hop -------------------------------------------------------------------------------

/** Why a request can go no further. */
type PathEnd = 'dead-end' | 'out-of-time'

interface NextHop {
  readonly to: RoutingEntry
  /** What the request has left when it reaches the neighbour. */
  readonly budget: { readonly hops: number; readonly detours: number; readonly withinMs: number }
  /** When to hedge if the neighbour stays silent, or undefined if the request may not. */
  readonly hedgeAtMs: number | undefined
}

function chooseNextHop(
  request: RoutedRequest,
  { self, routingTable, nowMs }: NodeState,
): NextHop | PathEnd {
  const { message, origin, tried } = request

  const withinMs = Math.floor(request.deadlineMs - nowMs - MESH_HOP_MARGIN_MS)
  if (withinMs < MESH_TIME_LEFT_MIN_MS) {
    return 'out-of-time'
  }

  if (message.hops === 0 || tried.length >= MESH_TRIES_MAX) {
    return 'dead-end'
  }

  const to = routingTable.bestHop(message.key, (entry) => isExcludedHop(request, entry.neighbour))
  if (to === undefined) {
    return 'dead-end'
  }

  // Our own paths may begin anywhere for free, because each needs a different first hop.
  const isForwarded = origin.kind === 'neighbour'
  const leadsAway = isForwarded && compareDistance(to.node, self, message.key) >= 0

  // The router has counted the retries that cost a detour. If one of them also leads away from the
  // key, that costs nothing extra.
  const detoursSpent = Math.max(request.paidRetries, leadsAway ? 1 : 0)
  const detoursLeft = message.detours - detoursSpent
  if (detoursLeft < 0) {
    return 'dead-end'
  }

  // We have tried a neighbour already, and the next one leads away from the key, so we are near the
  // key. A neighbour there usually refuses because another path of this lookup has reached it, and
  // a search would find nothing new farther away.
  const isSearch = !isPut(message.kind)
  if (isSearch && leadsAway && tried.length > 0) {
    return 'dead-end'
  }

  // Our own lookups start another path instead of hedging.
  const mayHedge = isSearch && isForwarded && detoursLeft > 0

  // The wait shrinks with the hops that are left, so that nodes near the end of a path hedge first.
  const hedgeAfterMs = message.hops * MESH_SILENCE_MS

  return {
    to,
    budget: { hops: message.hops - 1, detours: detoursLeft, withinMs },
    hedgeAtMs: mayHedge ? nowMs + hedgeAfterMs : undefined,
  }
}

/**
 * True if a search has more detours left than a normal one starts with. The router spends those on
 * asking another neighbour when one has found nothing.
 */
function isThorough({ message, paidRetries }: RoutedRequest): boolean {
  return message.detours - paidRetries > MESH_DETOURS
}

// ---- the node's own answers, whose `hops` is 0 because nobody has relayed them yet --------------

/** Returns undefined unless this node's store has what the request searches for. */
function answerFromStore(
  { kind, key, token }: MeshRequest,
  { store, dateMs }: NodeState,
): MeshAnswer | undefined {
  if (kind === 'findValue') {
    const record = store.record(key, dateMs)
    return record && { kind: 'record', token, hops: 0, bytes: record.bytes }
  }

  if (kind === 'getProviders') {
    const entries = store.providers(key, dateMs).map(({ bytes }) => bytes)
    return entries.length > 0 ? { kind: 'providers', token, hops: 0, provided: entries } : undefined
  }

  return undefined
}

/** Returns the answer to a neighbour's request that ends at this node. */
function answerAtPathEnd(
  { message, isStoredHere, hasDiscardedAnswer }: RoutedRequest,
  cause: PathEnd,
  { routingTable }: NodeState,
): MeshAnswer {
  const { kind, key, token } = message

  // We refuse a request that has run out of time. The exception is a write that this node has
  // stored itself, which has succeeded with one copy.
  if (cause === 'out-of-time' && !isStoredHere) {
    return { kind: 'refused', token, reason: 'late' }
  }

  if (isPut(kind)) {
    return { kind: 'stored', token, hops: 0, copies: isStoredHere ? 1 : 0 }
  }

  // A neighbour answered with a record, but we were too busy to verify it and discarded it. The
  // record may well exist, so we must not answer that nothing was found.
  if (hasDiscardedAnswer) {
    return { kind: 'refused', token, reason: 'busy' }
  }

  // For a search for a record or providers, an empty list of nodes means that nothing was found.
  const nodes = kind === 'findNode' ? routingTable.nodesNear(key, MESH_NODES_MAX) : []
  return { kind: 'nodes', token, hops: 0, nodes }
}
