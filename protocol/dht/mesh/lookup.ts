// One lookup that this node has started in the mesh, the peer-to-peer half of the DHT. A lookup is
// either a search for a key or a write. It runs several *paths* (chains of hops towards the key) in
// parallel, each starting at a different neighbour, so that a malicious node on one path cannot
// hide a record. This class decides when another path should start, and when the lookup is over.
// lookups.ts sends the paths, and reports their outcomes here.
//
// - A search is over when three paths have a result, or shortly after the first has one.
// - A write is over when enough nodes claim to have a copy. They may be lying, so one more path,
//   the *read-back*, then searches for the record. If it fails, the write goes on.

import { NEVER } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import { LookupFindings } from './lookup-findings.ts'
import type { RequestKind } from './messages.ts'
import { isPut } from './request-kinds.ts'
import type { OwnLookup } from './routed-request.ts'
import type { LookupResult, Neighbour } from './types.ts'

/**
 * Each path that finds nothing lets this many more paths run in parallel, so that a lookup of a
 * missing record does not try its paths one by one.
 */
const MESH_PATHS_AFTER_NOTHING = 2
/** A write starts no further paths once this many copies exist (Kademlia's k). */
const MESH_COPIES_WANTED = 20
/**
 * After a failed read-back, we believe in only this many of the reported copies. Making up the
 * difference takes about two more paths.
 */
const MESH_COPIES_BELIEVED = 10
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

export class Lookup implements OwnLookup {
  readonly plan: LookupPlan
  readonly findings = new LookupFindings()
  readonly deadlineMs: number
  /** Returns the time within which a path normally answers. */
  readonly #expectedPathMs: () => number

  // Paths
  readonly #firstHops = new Set<Neighbour>()
  #startedPaths = 0
  #runningPaths = 0
  #longestPathHops = 0
  #isOutOfNeighbours = false
  #parallelPathsMax: number
  /** When to allow one more parallel path, in case the running ones are stuck. */
  #widenAtMs: number

  // Searches
  /** Number of received items that are still being verified. */
  #verifyingCount = 0
  /** Number of paths that have returned a verified result. */
  #resultCount = 0
  #firstResult: { readonly hops: number; readonly othersDueAtMs: number } | undefined

  // Writes
  #copies = 0
  #readBack: 'pending' | 'running' | 'done' = 'pending'

  constructor(plan: LookupPlan, nowMs: number, expectedPathMs: () => number) {
    this.plan = plan
    this.deadlineMs = nowMs + MESH_LOOKUP_TIMEOUT_MS
    this.#expectedPathMs = expectedPathMs
    this.#parallelPathsMax = plan.parallelPaths
    this.#widenAtMs = nowMs + expectedPathMs()
  }

  /** The next time at which the lookup may have to act without an input. */
  get wakeAtMs(): number {
    return Math.min(this.#endsAtMs, this.#canStartPath ? this.#widenAtMs : NEVER)
  }

  get result(): LookupResult {
    return {
      items: this.findings.items,
      nodes: this.findings.nodesNear(this.plan.key),
      copies: this.#copies,
      hops: this.#firstResult?.hops ?? this.#longestPathHops,
      paths: this.#startedPaths,
    }
  }

  isOver(nowMs: number): boolean {
    if (nowMs >= this.#endsAtMs) {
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

    // An immutable record cannot have a newer version, so one result is enough.
    return this.findings.hasImmutableRecord || this.#resultCount >= MESH_QUORUM
  }

  get #endsAtMs(): number {
    return Math.min(this.deadlineMs, this.#firstResult?.othersDueAtMs ?? NEVER)
  }

  // ---- paths ------------------------------------------------------------------------------------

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

  get #canStartPath(): boolean {
    return !this.#isOutOfNeighbours && this.#startedPaths < this.plan.pathsMax
  }

  hasUsedFirstHop(neighbour: Neighbour): boolean {
    return this.#firstHops.has(neighbour)
  }

  addFirstHop(neighbour: Neighbour): void {
    this.#firstHops.add(neighbour)
  }

  onPathStarted(): void {
    this.#startedPaths++
    this.#runningPaths++
  }

  onPathEnded(hops: number): void {
    this.#runningPaths--
    this.#longestPathHops = Math.max(this.#longestPathHops, hops)
  }

  onOutOfNeighbours(): void {
    this.#isOutOfNeighbours = true
  }

  /** Allows one more parallel path each time the running ones have taken longer than expected. */
  widenIfSlow(nowMs: number): void {
    if (nowMs >= this.#widenAtMs) {
      this.#parallelPathsMax++
      this.#widenAtMs = nowMs + this.#expectedPathMs()
    }
  }

  // ---- searches ---------------------------------------------------------------------------------

  onNothingFound(): void {
    this.#parallelPathsMax += MESH_PATHS_AFTER_NOTHING
  }

  onVerificationStarted(): void {
    this.#verifyingCount++
  }

  onVerificationEnded(): void {
    this.#verifyingCount--
  }

  /** Counts a path with a valid result. After the first, we do not wait for unusually slow ones. */
  countResult(hops: number, nowMs: number): void {
    this.#resultCount++
    this.#firstResult ??= { hops, othersDueAtMs: nowMs + this.#expectedPathMs() }
  }

  // ---- writes -----------------------------------------------------------------------------------

  addCopies(count: number): void {
    this.#copies += count
  }

  /** True if a write that looks finished should be read back first. */
  get wantsReadBack(): boolean {
    return isPut(this.plan.kind) && this.#readBack === 'pending' && this.#canStartPath
  }

  onReadBackStarted(): void {
    this.#readBack = 'running'
  }

  /** Called when the record was found, or when no neighbour is left to ask for it. */
  onReadBackDone(): void {
    this.#readBack = 'done'
  }

  onReadBackFailed(): void {
    this.#readBack = 'pending'
    this.#copies = MESH_COPIES_BELIEVED
  }
}
