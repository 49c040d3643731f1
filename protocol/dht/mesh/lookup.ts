// The state of one lookup that this node started in the mesh, the peer-to-peer half of the DHT. A
// lookup either searches for a key or stores a record. It runs several *paths* (chains of hops
// towards the key) in parallel, each starting at a different neighbour, so that a malicious node on
// one path cannot hide a record.
//
// This class counts the paths and their results, and decides when to start another path and when
// the lookup is complete. lookups.ts sends the requests and reports their outcomes here.

import { equalBytes } from '../../core/base/bytes.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { compareVersions } from '../records/precedence.ts'
import type { Key } from '../types.ts'
import { MESH_NODES_MAX } from './limits.ts'
import type { RequestKind } from './messages.ts'
import { isPut } from './request-kinds.ts'
import type { OwnPath } from './request-table.ts'
import {
  byDistance,
  type LookupResult,
  type Neighbour,
  type NodeId,
  type VerifiedItem,
} from './types.ts'

/**
 * Each path that finds nothing lets this many more paths run in parallel, so that a lookup of a
 * missing record does not try its paths one by one.
 */
const MESH_PATHS_AFTER_NOTHING = 2
/**
 * A lookup that stores a record starts no further paths once this many copies exist (Kademlia's k).
 */
const MESH_COPIES_WANTED = 20
/**
 * Nodes may falsely report that they have stored a record. If the record then cannot be read back,
 * we count this many copies fewer, so that the lookup stores it along about two more paths.
 */
const MESH_COPIES_DISCOUNTED = 10
/**
 * A lookup of a versioned record ends early once this many paths have a result. Two results would
 * not be enough, because both paths could have missed the latest version.
 */
const MESH_QUORUM = 3
/** Timeout for a whole lookup. */
export const MESH_LOOKUP_TIMEOUT_MS = 10_000

export interface LookupPlan {
  /**
   * The host's id for the lookup. It is undefined if the lookup republishes a record, because such
   * lookups are not reported to the host.
   */
  readonly hostId: number | undefined
  /** The random id that the lookup's requests carry through the mesh. */
  readonly wireId: bigint
  readonly kind: RequestKind
  readonly key: Key
  /** The record to store, or empty for a search. */
  readonly bytes: Uint8Array
  /** How many times each path may take a hop that does not bring it closer to the key. */
  readonly detours: number
  /** Number of paths that run in parallel at first. */
  readonly parallelPaths: number
  /** Maximum number of paths in total. */
  readonly pathsMax: number
}

export class Lookup {
  readonly plan: LookupPlan
  readonly deadlineMs: number

  // This class only holds these two sets. The code that sends the requests fills them.
  /** The neighbours to which a path has been sent. Each new path must start at another one. */
  readonly firstHops = new Set<Neighbour>()
  /** The unanswered requests, which are dropped when the lookup ends. */
  readonly openPaths = new Set<OwnPath>()

  #hasUsedAllNeighbours = false
  #runningPaths = 0
  #startedPaths = 0
  #parallelPathsMax: number
  /** When to *hedge*: to allow one more parallel path, in case the running ones are stuck. */
  #hedgeAtMs: number

  /** Number of copies that have been reported as stored. */
  #copies = 0
  /** Number of received items that are still being verified. */
  #verifyingCount = 0
  /** Number of paths that returned a verified result. */
  #resultCount = 0
  /** When to stop waiting for further results. Undefined until the first has arrived. */
  #graceEndsAtMs: number | undefined
  /** The newest version of the record so far. */
  #best: VerifiedItem | undefined
  readonly #providers = new Map<string, VerifiedItem>()
  readonly #nodes = new Map<string, NodeId>()

  /**
   * State of the read-back, an extra path that checks whether a record that we stored can really be
   * found.
   */
  #readBack: 'pending' | 'running' | 'done' = 'pending'
  #longestPathHops = 0
  #firstResultHops: number | undefined

  constructor(plan: LookupPlan, nowMs: number, hedgeAfterMs: number) {
    this.plan = plan
    this.deadlineMs = nowMs + MESH_LOOKUP_TIMEOUT_MS
    this.#parallelPathsMax = plan.parallelPaths
    this.#hedgeAtMs = nowMs + hedgeAfterMs
  }

  /** The next time at which the lookup may have to act without an input. */
  get wakeAtMs(): number {
    const nextPathAtMs = this.#canStartPath ? this.#hedgeAtMs : this.deadlineMs
    return Math.min(this.deadlineMs, nextPathAtMs, this.#graceEndsAtMs ?? nextPathAtMs)
  }

  /** True if another path should start now. */
  get wantsPath(): boolean {
    const isAtParallelLimit = this.#runningPaths >= this.#parallelPathsMax
    if (!this.#canStartPath || isAtParallelLimit || this.#readBack === 'running') {
      return false
    }

    // Once there is a result, run only as many paths as the quorum still needs.
    const possibleResults = this.#resultCount + this.#runningPaths + this.#verifyingCount
    return this.#resultCount === 0 || possibleResults < MESH_QUORUM
  }

  /**
   * True if this lookup stores a record and still has to read it back to confirm that it can be
   * found.
   */
  get wantsReadBack(): boolean {
    return isPut(this.plan.kind) && this.#readBack === 'pending' && this.#canStartPath
  }

  startReadBack(): void {
    this.#readBack = 'running'
  }

  /** Ends the read-back for good, because the record was found or nobody is left to ask for it. */
  finishReadBack(): void {
    this.#readBack = 'done'
  }

  /** The record was not found, so we discount the reported copies, which starts more paths. */
  failReadBack(): void {
    this.#readBack = 'pending'

    // Without this cap, an exaggerated count could still be enough after the discount.
    const cappedCopies = Math.min(this.#copies, MESH_COPIES_WANTED)
    this.#copies = cappedCopies - MESH_COPIES_DISCOUNTED
  }

  addCopies(count: number): void {
    this.#copies += count
  }

  onVerificationStarted(): void {
    this.#verifyingCount++
  }

  onVerificationEnded(): void {
    this.#verifyingCount--
  }

  get #canStartPath(): boolean {
    return !this.#hasUsedAllNeighbours && this.#startedPaths < this.plan.pathsMax
  }

  onPathStarted(): void {
    this.#runningPaths++
    this.#startedPaths++
  }

  onPathEnded(hops: number): void {
    this.#runningPaths--
    this.#longestPathHops = Math.max(this.#longestPathHops, hops)
  }

  /** Called when a path finds nothing. It raises the number of paths that may run in parallel. */
  onPathEmpty(): void {
    this.#parallelPathsMax += MESH_PATHS_AFTER_NOTHING
  }

  /** Takes back `onPathStarted` for a path that could not be sent, and allows no further paths. */
  onPathUnavailable(): void {
    this.#runningPaths--
    this.#startedPaths--
    this.#hasUsedAllNeighbours = true
  }

  /**
   * Allows one more parallel path if the running paths have not responded within `hedgeAfterMs`.
   */
  hedgeIfDue(nowMs: number, hedgeAfterMs: number): void {
    if (nowMs < this.#hedgeAtMs) {
      return
    }

    this.#parallelPathsMax++
    this.#hedgeAtMs = nowMs + hedgeAfterMs
  }

  isOver(nowMs: number): boolean {
    const isGraceOver = this.#graceEndsAtMs !== undefined && nowMs >= this.#graceEndsAtMs
    if (nowMs >= this.deadlineMs || isGraceOver) {
      return true
    }

    if (this.#readBack === 'running') {
      return false
    }

    const hasNothingLeftToDo =
      this.#runningPaths === 0 && this.#verifyingCount === 0 && !this.wantsPath
    if (hasNothingLeftToDo) {
      return true
    }

    if (isPut(this.plan.kind)) {
      return this.#copies >= MESH_COPIES_WANTED
    }

    // An immutable value cannot have a newer version, so one result is enough.
    return this.#best?.isImmutable === true || this.#resultCount >= MESH_QUORUM
  }

  /** Returns true if this exact item has already been verified and added to the result. */
  hasItem(bytes: Uint8Array): boolean {
    if (this.#best !== undefined && equalBytes(this.#best.bytes, bytes)) {
      return true
    }

    for (const item of this.#providers.values()) {
      if (equalBytes(item.bytes, bytes)) {
        return true
      }
    }

    return false
  }

  /**
   * Counts a path that returned a valid result. After the first result, the other paths have only
   * `graceMs` in which to answer.
   */
  countResult(hops: number, nowMs: number, graceMs: number): void {
    this.#resultCount++
    this.#firstResultHops ??= hops
    this.#graceEndsAtMs ??= nowMs + graceMs
  }

  /**
   * Adds an item to the result. Returns false if the item is already known, or is not newer than
   * the best one so far.
   */
  addItem(item: VerifiedItem): boolean {
    if (this.plan.kind === 'getProviders') {
      const providerId = toBase64url(item.peer ?? item.digest)
      if (this.#providers.has(providerId)) {
        return false
      }

      this.#providers.set(providerId, item)
      return true
    }

    if (this.#best !== undefined && compareVersions(item, this.#best) <= 0) {
      return false
    }

    this.#best = item
    return true
  }

  addNodes(nodes: readonly NodeId[]): void {
    for (const node of nodes) {
      this.#nodes.set(toBase64url(node), node.slice())
    }
  }

  get result(): LookupResult {
    const items = this.#best === undefined ? [...this.#providers.values()] : [this.#best]
    const nodes = [...this.#nodes.values()].sort(byDistance(this.plan.key)).slice(0, MESH_NODES_MAX)
    const hops = this.#firstResultHops ?? this.#longestPathHops

    return { items, nodes, copies: this.#copies, hops, paths: this.#startedPaths }
  }
}
