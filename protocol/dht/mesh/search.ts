// A search that this node has started in the mesh, the peer-to-peer half of the DHT. It looks for a
// record, for the providers of some content, or for the nodes nearest to a key. Its request takes
// several *paths* in parallel (lookup.ts). The search is over when three of them have a result, or
// shortly after the first has one.

import { NEVER } from '../../core/base/units.ts'
import { MESH_NODES_MAX } from './limits.ts'
import { itemsIn, type Lookup, type LookupPaths } from './lookup.ts'
import { LookupFindings } from './lookup-findings.ts'
import type { NodeState } from './node-state.ts'
import { toItemKind } from './request-kinds.ts'
import type { PathAnswer } from './routed-request.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { LookupResult, VerifiedItem } from './types.ts'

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

export class Search implements Lookup {
  readonly #paths: LookupPaths
  readonly #state: NodeState
  readonly #onFound: (item: VerifiedItem) => void
  readonly #findings = new LookupFindings()
  /** Number of paths that have returned something valid. */
  #resultCount = 0
  #firstResultHops: number | undefined
  /** Number of received items that are still being verified. */
  #verifyingCount = 0
  /** Once there is a result, we do not wait for unusually slow paths beyond this time. */
  #patienceEndsAtMs = NEVER
  #isClosed = false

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
    return {
      items: this.#findings.items,
      nodes: this.#findings.nodesNear(this.#paths.plan.key),
      copies: 0,
      hops: this.#firstResultHops ?? this.#paths.longestHops,
      paths: this.#paths.startedCount,
    }
  }

  advance(): 'running' | 'finished' {
    const isOutOfTime =
      this.#state.nowMs >= Math.min(this.#paths.deadlineMs, this.#patienceEndsAtMs)

    // An immutable record cannot have a newer version, so one result is enough.
    const hasEnough = this.#findings.hasImmutableRecord || this.#resultCount >= MESH_QUORUM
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
      return this.#findings.addNodes(routingTable.nodesNear(key, MESH_NODES_MAX))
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
      this.#findings.addNodes(answer.nodes)

      if (this.#paths.plan.kind === 'findNode') {
        this.#countResult(path)
      } else {
        this.#paths.widen(MESH_PATHS_AFTER_NOTHING)
      }
    }

    // An item that another path has already delivered counts at once. A new one is verified first.
    for (const bytes of itemsIn(answer)) {
      if (this.#findings.hasItem(bytes)) {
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
    const isNew = this.#findings.addItem(toItemKind(this.#paths.plan.kind), item)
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
}
