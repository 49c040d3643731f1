// Routes requests through the mesh, both for neighbours and for our own lookups. A request is
// forwarded to the neighbour closest to its key, and the answer is relayed back. If that neighbour
// refuses, stays silent or returns a forged record, the router tries another, within the request's
// budget of hops, detours and time.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { compareDistance } from '../key-space.ts'
import { MESH_DETOURS, MESH_HOPS_MAX, MESH_NEAR, MESH_NODES_MAX } from './limits.ts'
import type { MeshAnswer, MeshRefusal, MeshRequest, RequestKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import {
  type ForwardedRequest,
  isOwnPath,
  type OwnPath,
  type PathAnswer,
  RequestTable,
} from './request-table.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Neighbour, PublicationKind, VerifiedItem } from './types.ts'

/**
 * Each node subtracts this margin from the timeout that it passes on, to leave time for its own
 * answer to travel back.
 */
const MESH_HOP_MS = 250
/**
 * A request that has less than this time left is not forwarded, because no answer could come back
 * in time.
 */
const MESH_HOP_MS_MIN = 50
/**
 * If a neighbour does not answer, a node waits for this time multiplied by the request's remaining
 * hops, and then tries a second neighbour. As a result, nodes near the end of the path retry first,
 * while earlier nodes are still waiting.
 */
const MESH_SILENCE_MS = 150
/**
 * Maximum number of neighbours that a node tries for one request, including those that refuse at
 * once.
 */
const MESH_TRIES_MAX = 4
/** Number of lookup ids that a node remembers, so that it forwards each lookup only once. */
const MESH_SEEN_MAX = 1_024
/**
 * Maximum number of records that a node verifies for its neighbours at the same time. A
 * verification takes about 2 ms. Beyond this, writes are refused as `busy` and records in answers
 * are ignored.
 */
const MESH_VERIFYING_MAX = 32

const EXPECTED_ANSWERS: Readonly<Record<RequestKind, readonly MeshAnswer['kind'][]>> = {
  findNode: ['nodes', 'refused'],
  findValue: ['record', 'nodes', 'refused'],
  getProviders: ['providers', 'nodes', 'refused'],
  store: ['stored', 'refused'],
  addProvider: ['stored', 'refused'],
}

export function isPut(kind: RequestKind): boolean {
  return kind === 'store' || kind === 'addProvider'
}

export function toItemKind(kind: RequestKind): PublicationKind {
  return kind === 'store' || kind === 'findValue' ? 'record' : 'provided'
}

/** Increments a hop count, up to the maximum that a message may carry. */
export function incrementHops(hops: number): number {
  return Math.min(MESH_HOPS_MAX, hops + 1)
}

export class RequestRouter {
  readonly #state: NodeState
  /**
   * The most recent lookups that this node has forwarded. Forwarding each only once prevents
   * routing loops.
   */
  readonly #seenLookups = new BoundedMap<bigint, true>(MESH_SEEN_MAX)
  readonly #pending = new RequestTable()
  /** Number of verifications in progress, for records to store and for records in answers. */
  #verifying = 0
  #nextToken: number

  constructor(state: NodeState) {
    this.#state = state
    this.#nextToken = randomU32(state.random)
  }

  get wakeAtMs(): number {
    return this.#pending.wakeAtMs
  }

  /** Marks a lookup of our own as seen, so that this node does not forward it for others. */
  markAsOurs(lookup: bigint): void {
    this.#seenLookups.set(lookup, true)
  }

  begin(message: MeshRequest, path: OwnPath): void {
    this.#forward(this.#newRequest(message, path))
  }

  #newRequest(message: MeshRequest, origin: ForwardedRequest['origin']): ForwardedRequest {
    return {
      message,
      origin,
      deadlineMs: this.#state.nowMs + message.withinMs,
      tried: [],
      reroutes: 0,
      copies: 0,
      inFlight: 0,
      checking: 0,
      isOver: false,
    }
  }

  forget(paths: ReadonlySet<OwnPath>): void {
    this.#pending.forget(({ origin }) => isOwnPath(origin) && paths.has(origin))
  }

  onRequest(entry: RoutingEntry, message: MeshRequest): void {
    const { links, nowMs } = this.#state
    const refuse = (reason: MeshRefusal) =>
      this.#state.send(entry, { kind: 'refused', token: message.token, reason })

    if (!links.neighbours.admitRequest(entry, nowMs)) {
      this.#state.drop('rate-limited', entry.neighbour)
      return refuse('busy')
    }

    // Answer from the local store even if this lookup was seen before. If we refused instead, an
    // attacker who knows the lookup's id could hide a record by sending us a request with that id
    // first.
    if (this.#answerLocally(entry, message)) {
      return
    }

    if (!this.#pending.canForward(entry)) {
      return refuse('busy')
    }

    if (this.#seenLookups.has(message.lookup)) {
      return refuse('served')
    }

    this.#seenLookups.set(message.lookup, true)

    const request = this.#newRequest(message, { entry, token: message.token })
    const shouldStore =
      isPut(message.kind) && links.neighbours.nearerThanUs(message.key) < MESH_NEAR
    if (!shouldStore) {
      return this.#forward(request)
    }

    if (this.#verifying >= MESH_VERIFYING_MAX) {
      return refuse('busy')
    }

    this.#verifying++
    this.#state.verify(toItemKind(message.kind), message.key, message.bytes, (item) =>
      this.#storeAndForward(request, entry, item),
    )
  }

  /** Returns true if the request was answered from this node's own store. */
  #answerLocally(entry: RoutingEntry, { kind, key, token }: MeshRequest): boolean {
    const { held, dateMs } = this.#state
    if (kind === 'findValue') {
      const record = held.record(key, dateMs)
      if (record !== undefined) {
        this.#state.send(entry, { kind: 'record', token, hops: 0, bytes: record.bytes })
      }

      return record !== undefined
    }

    if (kind !== 'getProviders') {
      return false
    }

    const provided = held.providers(key, dateMs).map(({ bytes }) => bytes)
    if (provided.length > 0) {
      this.#state.send(entry, { kind: 'providers', token, hops: 0, provided })
    }

    return provided.length > 0
  }

  /**
   * Stores a verified record and forwards the request. An invalid record is refused and goes no
   * further.
   */
  #storeAndForward(
    request: ForwardedRequest,
    entry: RoutingEntry,
    item: VerifiedItem | undefined,
  ): void {
    const { kind, key, token } = request.message
    this.#verifying--

    if (item === undefined) {
      this.#state.reject(entry, 'unverified')
      this.#state.send(entry, { kind: 'refused', token, reason: 'invalid' })
      return
    }

    if (this.#state.held.put(toItemKind(kind), key, item, this.#state.dateMs)) {
      request.copies = 1
    }

    this.#forward(request)
  }

  /** Sends the request to the next neighbour, or ends the path if there is no suitable one. */
  #forward(request: ForwardedRequest): void {
    const { message, origin, tried } = request
    const { links, nowMs } = this.#state

    const withinMs = Math.floor(request.deadlineMs - nowMs - MESH_HOP_MS)
    if (withinMs < MESH_HOP_MS_MIN) {
      return this.#end(request, 'late')
    }

    if (message.hops === 0 || tried.length >= MESH_TRIES_MAX) {
      return this.#end(request)
    }

    const next = links.neighbours.next(message.key, createExclusionFilter(request))
    if (next === undefined) {
      return this.#end(request)
    }

    // A hop away from the key uses up a detour. Our own paths are exempt, because each must start
    // at a different neighbour.
    const isOwn = isOwnPath(origin)
    const isFarther = !isOwn && compareDistance(next.node, this.#state.self, message.key) >= 0
    const detours = message.detours - Math.max(request.reroutes, isFarther ? 1 : 0)
    if (detours < 0) {
      return this.#end(request)
    }

    // Near the key, a neighbour refuses because another path of this lookup has already reached it.
    // Trying a neighbour that is farther from the key would therefore find nothing new.
    if (isFarther && tried.length > 0 && !isPut(message.kind)) {
      return this.#end(request)
    }

    const token = this.#newToken()
    tried.push(next.neighbour)

    if (isOwn) {
      origin.used.add(next.neighbour)
    }

    const mayHedge = !isOwn && !isPut(message.kind) && detours > 0
    const hedgeAtMs = mayHedge ? nowMs + message.hops * MESH_SILENCE_MS : undefined
    this.#pending.wait(token, request, next, hedgeAtMs)
    this.#state.send(next, { ...message, token, hops: message.hops - 1, detours, withinMs })
  }

  /**
   * Tries another neighbour after one stayed silent, sent a forged record, or found nothing in a
   * thorough lookup. Each attempt uses up a detour.
   */
  #reroute(request: ForwardedRequest): void {
    if (request.isOver) {
      return
    }

    request.reroutes++
    this.#forward(request)
  }

  onAnswer(entry: RoutingEntry, answer: MeshAnswer): void {
    const request = this.#pending.take(answer.token, entry.neighbour)
    if (request === undefined) {
      return this.#state.reject(entry, 'unexpected')
    }

    if (request === 'late') {
      this.#state.links.neighbours.answered(entry)
      return this.#state.drop('stale', entry.neighbour)
    }

    if (!EXPECTED_ANSWERS[request.message.kind].includes(answer.kind)) {
      this.#state.reject(entry, 'unexpected')
      return this.#forward(request)
    }

    if (answer.kind === 'refused') {
      return this.#forward(request)
    }

    this.#state.links.neighbours.answered(entry)

    if (isOwnPath(request.origin)) {
      this.#markAnswered(request)
      return request.origin.answered(answer, entry)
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
    request: ForwardedRequest,
    entry: RoutingEntry,
    answer: MeshAnswer & { readonly kind: 'record' },
  ): void {
    const { key } = request.message
    const { held, links } = this.#state

    if (this.#verifying >= MESH_VERIFYING_MAX) {
      return this.#forward(request)
    }

    this.#verifying++
    request.checking++
    this.#state.verify('record', key, answer.bytes, (item) => {
      this.#verifying--
      request.checking--

      if (item === undefined) {
        this.#state.reject(entry, 'unverified')
        return this.#reroute(request)
      }

      const isNear = links.neighbours.nearerThanUs(key) < MESH_NEAR
      if (isNear && item.final) {
        held.put('record', key, item, this.#state.dateMs)
      }

      this.#relayAnswer(request, answer)
    })
  }

  #relayAnswer(request: ForwardedRequest, answer: PathAnswer): void {
    if (request.isOver || isOwnPath(request.origin)) {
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
  #markAnswered(request: ForwardedRequest): void {
    request.isOver = true
    if (request.inFlight > 0) {
      this.#pending.forget((other) => other === request)
    }
  }

  /** Ends the path here and answers the request, unless another neighbour may still answer. */
  #end(request: ForwardedRequest, why?: 'late'): void {
    if (request.isOver || request.inFlight > 0 || request.checking > 0) {
      return
    }

    request.isOver = true

    const { message, origin } = request
    if (isOwnPath(origin)) {
      return origin.ended()
    }

    const { entry, token } = origin
    if (why !== undefined && request.copies === 0) {
      return this.#state.send(entry, { kind: 'refused', token, reason: why })
    }

    if (isPut(message.kind)) {
      return this.#state.send(entry, { kind: 'stored', token, hops: 0, copies: request.copies })
    }

    const { neighbours } = this.#state.links
    const nodes =
      message.kind === 'findNode' ? neighbours.nodesNear(message.key, MESH_NODES_MAX) : []
    this.#state.send(entry, { kind: 'nodes', token, hops: 0, nodes })
  }

  onWake(): void {
    const { links, nowMs } = this.#state
    for (const { kind, request, to } of this.#pending.takeDue(nowMs)) {
      links.timedOut(to, nowMs)
      if (kind === 'expired') {
        this.#end(request, 'late')
      } else {
        this.#reroute(request)
      }
    }
  }

  unlinked(neighbour: Neighbour): void {
    this.#pending.forget(({ origin }) => !isOwnPath(origin) && origin.entry.neighbour === neighbour)

    for (const request of this.#pending.takeSentTo(neighbour)) {
      this.#forward(request)
    }
  }

  #newToken(): number {
    do {
      this.#nextToken = (this.#nextToken + 1) >>> 0
    } while (!this.#pending.isFree(this.#nextToken))

    return this.#nextToken
  }
}

/** Returns a filter that excludes the neighbour that sent the request and those already tried. */
function createExclusionFilter(request: ForwardedRequest): (entry: RoutingEntry) => boolean {
  const { origin, tried } = request
  if (isOwnPath(origin)) {
    return ({ neighbour }) => origin.used.has(neighbour)
  }

  const from = origin.entry.neighbour
  return ({ neighbour }) => neighbour === from || tried.includes(neighbour)
}
