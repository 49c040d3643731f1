// The lookups that a node starts: searches and writes. Both send their request along several paths,
// each of which starts at a different neighbour, so that a malicious node on one path cannot hide a
// record.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
import { compareVersions } from '../records/precedence.ts'
import type { Key } from '../types.ts'
import {
  MESH_DETOURS,
  MESH_HOPS_MAX,
  MESH_NODES_MAX,
  MESH_PATH_COPIES_MAX,
  MESH_PATH_TIMEOUT_MS,
} from './limits.ts'
import { incrementHops, type RequestKind, toItemKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import type { OwnLookup, OwnPath, PathAnswer, PathListener } from './request-table.ts'
import type { RequestRouter } from './router.ts'
import type { RoutingEntry } from './routing-table.ts'
import {
  byDistance,
  type LookupResult,
  type Neighbour,
  type NodeId,
  type VerifiedItem,
} from './types.ts'

/** Timeout for a whole lookup. */
export const MESH_LOOKUP_TIMEOUT_MS = 10_000

export interface Lookup {
  /** The next time at which the lookup may have to advance without an input. */
  readonly wakeAtMs: number
  readonly result: LookupResult
  /** Starts the paths that are due, and says whether the lookup has more to do. */
  advance(): 'running' | 'finished'
  /** Stops waiting for answers. */
  close(): void
}

export interface LookupPlan {
  readonly kind: RequestKind
  readonly key: Key
  /** The item to store, or empty for a search. */
  readonly bytes: Uint8Array
  /** How many times each path may take a hop that does not bring it closer to the key. */
  readonly detours: number
  readonly initialParallelPaths: number
  readonly totalPathsMax: number
}

/** The fields in which an extra search differs from the paths of its lookup. */
interface PathRequest {
  readonly kind: RequestKind
  readonly wireId: bigint
  readonly bytes: Uint8Array
  readonly detours: number
}

/** Sends the paths of one lookup, and limits how many run in parallel and in total. */
export class LookupPaths implements OwnLookup {
  readonly plan: LookupPlan
  readonly deadlineMs: number
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #pathTimeout: PathTimeout
  /** The random id that all paths carry, so that a node forwards only one of them. */
  readonly #wireId: bigint
  readonly #usedFirstHops = new Set<Neighbour>()
  #startedCount = 0
  #runningCount = 0
  #longestHops = 0
  #isOutOfNeighbours = false
  #parallelMax: number
  /** When to allow one more parallel path, in case the running ones are stuck. */
  #widenAtMs: number

  constructor(plan: LookupPlan, state: NodeState, router: RequestRouter, pathTimeout: PathTimeout) {
    this.plan = plan
    this.deadlineMs = state.nowMs + MESH_LOOKUP_TIMEOUT_MS
    this.#state = state
    this.#router = router
    this.#pathTimeout = pathTimeout
    this.#wireId = this.#registerNewWireId()
    this.#parallelMax = plan.initialParallelPaths
    this.#widenAtMs = state.nowMs + this.expectedPathMs
  }

  get wakeAtMs(): number {
    return Math.min(this.deadlineMs, this.hasPathsLeft ? this.#widenAtMs : NEVER)
  }

  get startedCount(): number {
    return this.#startedCount
  }

  get runningCount(): number {
    return this.#runningCount
  }

  /** The number of hops of the longest path that has answered. */
  get longestHops(): number {
    return this.#longestHops
  }

  /** The time within which a path normally answers. */
  get expectedPathMs(): number {
    return this.#pathTimeout.estimateMs(this.#state.routingTable.medianRoundTripMs)
  }

  get hasPathsLeft(): boolean {
    return !this.#isOutOfNeighbours && this.#startedCount < this.plan.totalPathsMax
  }

  get mayStartPath(): boolean {
    return this.hasPathsLeft && this.#runningCount < this.#parallelMax
  }

  /** Lets this many more paths run in parallel. */
  widen(count: number): void {
    this.#parallelMax += count
  }

  /** Allows one more parallel path each time the running ones have taken longer than expected. */
  widenIfSlow(): void {
    const { nowMs } = this.#state
    if (nowMs >= this.#widenAtMs) {
      this.widen(1)
      this.#widenAtMs = nowMs + this.expectedPathMs
    }
  }

  /**
   * Starts a path. If there is no unused neighbour for it, `hasPathsLeft` becomes false instead.
   */
  start(onAnswer: (answer: PathAnswer, answeredBy: RoutingEntry, hops: number) => void): void {
    const startedAtMs = this.#state.nowMs
    const listener: PathListener = {
      onAnswer: (answer, answeredBy) => {
        // The answer has counted the hops beyond our neighbour, so we add the first one.
        const hops = incrementHops(answer.hops)
        this.#runningCount--
        this.#longestHops = Math.max(this.#longestHops, hops)
        this.#pathTimeout.recordDuration(this.#state.nowMs - startedAtMs)
        onAnswer(answer, answeredBy, hops)
      },
      onUnanswered: () => {
        this.#runningCount--
      },
    }

    const wasSent = this.#send({ ...this.plan, wireId: this.#wireId }, listener)
    if (wasSent) {
      this.#startedCount++
      this.#runningCount++
    } else {
      this.#isOutOfNeighbours = true
    }
  }

  /**
   * Sends an independent search for the same key through an unused neighbour. It is not counted as
   * one of the paths. Returns false if it cannot be sent.
   */
  startExtraSearch(kind: RequestKind, listener: PathListener): boolean {
    const search = {
      kind,
      wireId: this.#registerNewWireId(),
      bytes: NO_BYTES,
      detours: MESH_DETOURS,
    }
    return this.#send(search, listener)
  }

  /** Stops waiting for the answers of all paths. */
  abandon(): void {
    this.#router.abandonPaths(this)
  }

  /** The router calls this and `addFirstHop`, to start each path at a different neighbour. */
  hasUsedFirstHop(neighbour: Neighbour): boolean {
    return this.#usedFirstHops.has(neighbour)
  }

  addFirstHop(neighbour: Neighbour): void {
    this.#usedFirstHops.add(neighbour)
  }

  #send({ kind, wireId, bytes, detours }: PathRequest, listener: PathListener): boolean {
    const message = {
      kind,
      token: 0, // The router assigns the real token when it sends the request.
      lookup: wireId,
      hops: MESH_HOPS_MAX, // In a request, this counts the hops that are left.
      detours,
      withinMs: Math.min(MESH_PATH_TIMEOUT_MS, this.deadlineMs - this.#state.nowMs),
      key: this.plan.key,
      bytes,
    }

    const path: OwnPath = { kind: 'own', lookup: this, ...listener }
    return this.#router.startPath(message, path)
  }

  /** The router learns the id, so that it refuses the request if that loops back to this node. */
  #registerNewWireId(): bigint {
    const { random } = this.#state
    const wireId = (BigInt(randomU32(random)) << 32n) | BigInt(randomU32(random))
    this.#router.registerOwnLookup(wireId)

    return wireId
  }
}

/** Returns the records or provider entries in an answer. */
function itemsIn(answer: PathAnswer): readonly Uint8Array[] {
  if (answer.kind === 'record') {
    return [answer.bytes]
  }

  return answer.kind === 'providers' ? answer.provided : []
}

/**
 * Bounds on how long a lookup waits for its paths before starting another. Until the duration of a
 * path has been measured, the wait is MESH_HEDGE_ROUND_TRIPS times the median round-trip time to
 * the neighbours.
 */
export const MESH_HEDGE_MS_MIN = 400
export const MESH_HEDGE_MS_MAX = 3_000
const MESH_HEDGE_ROUND_TRIPS = 6
const UNKNOWN_ROUND_TRIP_MS = 200

/**
 * Estimates how long a lookup waits for a path before it starts another. Like TCP's retransmission
 * timeout, the estimate is the smoothed mean plus four times the deviation.
 */
export class PathTimeout {
  #meanMs: number | undefined
  #deviationMs = 0

  recordDuration(ms: number): void {
    if (this.#meanMs === undefined) {
      this.#meanMs = ms
      this.#deviationMs = ms / 2
      return
    }

    this.#deviationMs += (Math.abs(ms - this.#meanMs) - this.#deviationMs) / 4
    this.#meanMs += (ms - this.#meanMs) / 8
  }

  estimateMs(roundTripMs: number | undefined): number {
    const ms =
      this.#meanMs === undefined
        ? (roundTripMs ?? UNKNOWN_ROUND_TRIP_MS) * MESH_HEDGE_ROUND_TRIPS
        : this.#meanMs + 4 * this.#deviationMs

    return Math.min(MESH_HEDGE_MS_MAX, Math.max(MESH_HEDGE_MS_MIN, ms))
  }
}

// ---- searches -----------------------------------------------------------------------------------

/**
 * Each path that finds nothing lets this many more paths run in parallel, so that a search for a
 * missing record does not try its paths one by one.
 */
const MESH_PATHS_AFTER_NOTHING = 2
/**
 * A search ends early once this many paths have a result. Two results would not be enough, because
 * both paths could have missed the latest version of a record.
 */
const MESH_QUORUM = 3

/** A path that has returned something. */
interface AnsweredPath {
  readonly hops: number
  /** A path counts as one result, however many valid items it has returned. */
  isCounted: boolean
}

/**
 * Looks for a record, for the providers of some content, or for the nodes nearest to a key. It is
 * over when three paths have a result, or shortly after the first has one.
 */
export class Search implements Lookup {
  readonly #paths: LookupPaths
  readonly #state: NodeState
  readonly #onFound: (item: VerifiedItem) => void
  /** Number of paths that have returned something valid. */
  #resultCount = 0
  #firstResultHops: number | undefined
  /** Number of received items that are still being verified. */
  #verifyingCount = 0
  /** Once there is a result, we do not wait for unusually slow paths beyond this time. */
  #patienceEndsAtMs = NEVER
  #isClosed = false
  #newestRecord: VerifiedItem | undefined
  readonly #providers = new Map<string, VerifiedItem>()
  readonly #nodes = new Map<string, NodeId>()

  /** `onFound` gets each new provider, and each record that is the newest so far. */
  constructor(paths: LookupPaths, state: NodeState, onFound: (item: VerifiedItem) => void) {
    this.#paths = paths
    this.#state = state
    this.#onFound = onFound
    this.#searchLocally()
  }

  get wakeAtMs(): number {
    return Math.min(this.#paths.wakeAtMs, this.#patienceEndsAtMs)
  }

  get result(): LookupResult {
    const nearestFirst = [...this.#nodes.values()].sort(byDistance(this.#paths.plan.key))

    return {
      items: this.#items,
      nodes: nearestFirst.slice(0, MESH_NODES_MAX),
      copies: 0,
      hops: this.#firstResultHops ?? this.#paths.longestHops,
      paths: this.#paths.startedCount,
    }
  }

  advance(): 'running' | 'finished' {
    const isOutOfTime =
      this.#state.nowMs >= Math.min(this.#paths.deadlineMs, this.#patienceEndsAtMs)

    // An immutable record cannot have a newer version, so one result is enough.
    const hasEnough = this.#newestRecord?.isImmutable === true || this.#resultCount >= MESH_QUORUM
    if (isOutOfTime || hasEnough) {
      return 'finished'
    }

    this.#paths.widenIfSlow()

    while (this.#paths.mayStartPath && this.#needsAnotherPath) {
      this.#paths.start((answer, answeredBy, hops) =>
        this.#onAnswer(answer, answeredBy, { hops, isCounted: false }),
      )
    }

    return this.#outstandingCount > 0 ? 'running' : 'finished'
  }

  close(): void {
    this.#isClosed = true
    this.#paths.abandon()
  }

  /** The paths and verifications that may still yield a result. */
  get #outstandingCount(): number {
    return this.#paths.runningCount + this.#verifyingCount
  }

  /** Once there is a result, we run only as many paths as the quorum still needs. */
  get #needsAnotherPath(): boolean {
    return this.#resultCount === 0 || this.#resultCount + this.#outstandingCount < MESH_QUORUM
  }

  /** The items that this node stores itself count as the result of one path. */
  #searchLocally(): void {
    const { kind, key } = this.#paths.plan
    const { routingTable, store, dateMs } = this.#state
    if (kind === 'findNode') {
      return this.#addNodes(routingTable.nodesNear(key, MESH_NODES_MAX))
    }

    const localPath = { hops: 0, isCounted: false }
    const items =
      kind === 'getProviders' ? store.providers(key, dateMs) : [store.record(key, dateMs)]
    for (const item of items) {
      if (item !== undefined) {
        this.#addItem(item, localPath)
      }
    }
  }

  #onAnswer(answer: PathAnswer, answeredBy: RoutingEntry, path: AnsweredPath): void {
    // A search for nodes wants this answer. For any other search, it means that nothing was found.
    if (answer.kind === 'nodes') {
      this.#addNodes(answer.nodes)

      if (this.#paths.plan.kind === 'findNode') {
        this.#countResult(path)
      } else {
        this.#paths.widen(MESH_PATHS_AFTER_NOTHING)
      }
    }

    // An item that another path has already delivered counts at once. A new one is verified first.
    for (const bytes of itemsIn(answer)) {
      if (this.#hasItem(bytes)) {
        this.#countResult(path)
      } else {
        this.#verifyAndAdd(bytes, answeredBy, path)
      }
    }
  }

  #verifyAndAdd(bytes: Uint8Array, answeredBy: RoutingEntry, path: AnsweredPath): void {
    const { kind, key } = this.#paths.plan
    this.#verifyingCount++

    this.#state.verify(toItemKind(kind), key, bytes, (item) => {
      this.#verifyingCount--

      if (this.#isClosed) {
        return
      }

      if (item === undefined) {
        this.#state.penalize(answeredBy, 'unverified')
      } else {
        this.#addItem(item, path)
      }
    })
  }

  #addItem(item: VerifiedItem, path: AnsweredPath): void {
    const isRecord = toItemKind(this.#paths.plan.kind) === 'record'
    const isNew = isRecord ? this.#addRecord(item) : this.#addProvider(item)
    if (isNew) {
      this.#onFound(item)
    }

    this.#countResult(path)
  }

  #countResult(path: AnsweredPath): void {
    if (path.isCounted) {
      return
    }

    path.isCounted = true
    this.#resultCount++

    if (this.#resultCount === 1) {
      this.#firstResultHops = path.hops
      this.#patienceEndsAtMs = this.#state.nowMs + this.#paths.expectedPathMs
    }
  }

  // ---- what the paths have found ----------------------------------------------------------------

  get #items(): readonly VerifiedItem[] {
    return this.#newestRecord === undefined ? [...this.#providers.values()] : [this.#newestRecord]
  }

  #hasItem(bytes: Uint8Array): boolean {
    return this.#items.some((item) => equalBytes(item.bytes, bytes))
  }

  #addNodes(nodes: readonly NodeId[]): void {
    for (const node of nodes) {
      this.#nodes.set(toBase64url(node), node.slice())
    }
  }

  /** Returns false unless the record is the newest so far. */
  #addRecord(record: VerifiedItem): boolean {
    if (this.#newestRecord !== undefined && compareVersions(record, this.#newestRecord) <= 0) {
      return false
    }

    this.#newestRecord = record
    return true
  }

  /** Returns false if the provider is already known. */
  #addProvider(entry: VerifiedItem): boolean {
    const providerId = toBase64url(entry.peer ?? entry.digest)
    if (this.#providers.has(providerId)) {
      return false
    }

    this.#providers.set(providerId, entry)
    return true
  }
}

// ---- writes -------------------------------------------------------------------------------------

/** A write starts no further paths once this many copies exist (Kademlia's k). */
const MESH_COPIES_WANTED = 20
/**
 * After a failed read-back, we believe in only this many of the reported copies. Making up the
 * difference takes about two more paths.
 */
const MESH_COPIES_BELIEVED = 10

/**
 * Sends an item along paths until enough nodes claim to have a copy. They may be lying, so it then
 * reads the item back through another neighbour. If that fails, the write goes on.
 */
export class Write implements Lookup {
  readonly #paths: LookupPaths
  readonly #state: NodeState
  #phase: 'storing' | 'readingBack' | 'confirmed' = 'storing'
  #copies = 0

  /** Stores the first copy at once, if this node is among the nearest to the key. */
  constructor(paths: LookupPaths, state: NodeState, item: VerifiedItem) {
    this.#paths = paths
    this.#state = state

    const { kind, key } = paths.plan
    if (state.isNear(key) && state.store.put(toItemKind(kind), key, item, state.dateMs)) {
      this.#copies++
    }
  }

  get wakeAtMs(): number {
    return this.#paths.wakeAtMs
  }

  get result(): LookupResult {
    const { longestHops, startedCount } = this.#paths
    return { items: [], nodes: [], copies: this.#copies, hops: longestHops, paths: startedCount }
  }

  advance(): 'running' | 'finished' {
    if (this.#phase === 'confirmed' || this.#state.nowMs >= this.#paths.deadlineMs) {
      return 'finished'
    }

    this.#paths.widenIfSlow()

    if (this.#phase === 'readingBack') {
      return 'running'
    }

    // Without a neighbour to ask, we have to take the copies on trust.
    if (this.#copies >= MESH_COPIES_WANTED) {
      const isReadingBack = this.#paths.hasPathsLeft && this.#startReadBack()
      return isReadingBack ? 'running' : 'finished'
    }

    while (this.#paths.mayStartPath) {
      this.#paths.start((answer) => this.#countCopies(answer))
    }

    return this.#paths.runningCount > 0 ? 'running' : 'finished'
  }

  close(): void {
    this.#paths.abandon()
  }

  #countCopies(answer: PathAnswer): void {
    if (answer.kind === 'stored') {
      this.#copies += Math.min(answer.copies, MESH_PATH_COPIES_MAX)
    }
  }

  /** Returns false if the read-back cannot be sent. */
  #startReadBack(): boolean {
    const { kind, bytes } = this.#paths.plan
    const wasSent = this.#paths.startExtraSearch(kind === 'store' ? 'findValue' : 'getProviders', {
      onAnswer: (answer) => {
        if (itemsIn(answer).some((item) => equalBytes(item, bytes))) {
          this.#phase = 'confirmed'
        } else {
          this.#onReadBackFailed()
        }
      },
      onUnanswered: () => this.#onReadBackFailed(),
    })

    if (wasSent) {
      this.#phase = 'readingBack'
    }

    return wasSent
  }

  #onReadBackFailed(): void {
    this.#phase = 'storing'
    this.#copies = MESH_COPIES_BELIEVED
  }
}
