// What the two kinds of lookup that a mesh node starts have in common. A search (search.ts) and a
// write (write.ts) both send their request along several *paths*, which are chains of hops towards
// the key. Each path starts at a different neighbour, so that a malicious node on one path cannot
// hide a record.

import { randomU32 } from '../../core/base/machine-interface.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import { MESH_DETOURS, MESH_HOPS_MAX, MESH_PATH_TIMEOUT_MS } from './limits.ts'
import type { RequestKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import type { PathTimeout } from './path-timeout.ts'
import { incrementHops } from './request-kinds.ts'
import type { OwnLookup, OwnPath, PathAnswer, PathListener } from './routed-request.ts'
import type { RequestRouter } from './router.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { LookupResult, Neighbour } from './types.ts'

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
export function itemsIn(answer: PathAnswer): readonly Uint8Array[] {
  if (answer.kind === 'record') {
    return [answer.bytes]
  }

  return answer.kind === 'providers' ? answer.provided : []
}
