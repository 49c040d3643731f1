// Runs the lookups that this node starts in the mesh, the peer-to-peer half of the DHT, and
// republishes the node's own records. Each `Lookup` (lookup.ts) decides when it needs another path.
// This class sends those paths through the router, has their answers verified, and reports the
// results to the host, the code that runs the mesh machine.
//
// A "path" is one request's chain of hops towards the key, and a "detour" is a hop that does not
// get closer or that replaces a failed one. `hostId` is the host's number for a lookup. It is
// undefined if the lookup republishes a record, because the host is not told about those.

import { equalBytes } from '../../core/base/bytes.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import {
  MESH_DETOURS,
  MESH_DETOURS_THOROUGH,
  MESH_HOPS_MAX,
  MESH_LOOKUPS_MAX,
  MESH_NODES_MAX,
  MESH_PATH_COPIES_MAX,
  MESH_PATH_TIMEOUT_MS,
  MESH_PATHS,
  MESH_PATHS_MAX,
  MESH_REPUBLISHING_MAX,
  MESH_STORE_DETOURS,
  MESH_STORE_PATHS,
  MESH_STORING_NODES,
} from './limits.ts'
import { Lookup, type LookupPlan } from './lookup.ts'
import type { RequestKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { PathTimeout } from './path-timeout.ts'
import { MeshRepublisher } from './republisher.ts'
import { incrementHops, toItemKind } from './request-kinds.ts'
import type { OwnPath, PathAnswer } from './routed-request.ts'
import type { RequestRouter } from './router.ts'
import type { RoutingEntry } from './routing-entry.ts'
import { type ItemKind, type MeshConfig, NODE_BYTES, type VerifiedItem } from './types.ts'

/**
 * The result of one path. A search ends early once enough paths have a result, so a path counts
 * only once, however many items it has returned.
 */
interface PathResult {
  readonly hops: number
  isCounted: boolean
}

type PathRequest = Pick<LookupPlan, 'kind' | 'wireId' | 'bytes' | 'detours'>
type PathListener = Pick<OwnPath, 'onAnswer' | 'onUnanswered'>

/** Returns the records or provider entries in an answer. */
function itemsIn(answer: PathAnswer): readonly Uint8Array[] {
  if (answer.kind === 'record') {
    return [answer.bytes]
  }

  return answer.kind === 'providers' ? answer.provided : []
}

/** The request that stores each kind of item: a record, or an entry that names a provider. */
const STORE_REQUESTS = { record: 'store', provided: 'addProvider' } as const

export class Lookups {
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #config: Pick<MeshConfig, 'paths' | 'pathsMax'>
  readonly #pathTimeout = new PathTimeout()
  readonly #republisher = new MeshRepublisher()
  readonly #lookups = new Set<Lookup>()
  /** Number of running lookups that republish a record. These are not reported to the host. */
  #republishingCount = 0

  constructor(
    state: NodeState,
    router: RequestRouter,
    config: Pick<MeshConfig, 'paths' | 'pathsMax'>,
  ) {
    this.#state = state
    this.#router = router
    this.#config = config
  }

  get wakeAtMs(): number {
    return Math.min(
      this.#republisher.wakeAtMs,
      ...Array.from(this.#lookups, ({ wakeAtMs }) => wakeAtMs),
    )
  }

  // ---- starting and finishing lookups -----------------------------------------------------------

  /** Searches for a key. A thorough search allows each path more detours. */
  find(hostId: number, kind: RequestKind, key: Key, isThorough: boolean): void {
    const lookup = this.#begin({
      hostId,
      kind,
      key,
      bytes: NO_BYTES,
      detours: isThorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS,
      parallelPaths: this.#config.paths ?? MESH_PATHS,
      pathsMax: this.#config.pathsMax ?? MESH_PATHS_MAX,
    })
    const { links, nowMs } = this.#state

    if (kind === 'findNode') {
      return lookup.findings.addNodes(links.neighbours.nodesNear(key, MESH_NODES_MAX))
    }

    // What this node stores itself counts as the result of one path.
    const localItems = this.#findLocally(kind, key)
    for (const item of localItems) {
      this.#addItem(lookup, item)
    }

    if (localItems.length > 0) {
      lookup.countResult(0, nowMs)
    }
  }

  #findLocally(kind: RequestKind, key: Key): readonly VerifiedItem[] {
    const { store, dateMs } = this.#state
    if (kind === 'getProviders') {
      return store.providers(key, dateMs)
    }

    const record = kind === 'findValue' ? store.record(key, dateMs) : undefined
    return record === undefined ? [] : [record]
  }

  /** Stores an item at the nodes nearest to its key, including this node if it is one of them. */
  put(hostId: number | undefined, itemKind: ItemKind, key: Key, item: VerifiedItem): void {
    const lookup = this.#begin({
      hostId,
      kind: STORE_REQUESTS[itemKind],
      key,
      bytes: item.bytes,
      detours: MESH_STORE_DETOURS,
      parallelPaths: MESH_STORE_PATHS,
      pathsMax: MESH_PATHS_MAX,
    })

    const { store, links, dateMs } = this.#state
    const isNear = links.neighbours.countNearerThanUs(key) < MESH_STORING_NODES
    if (isNear && store.put(itemKind, key, item, dateMs)) {
      lookup.addCopies(1)
    }
  }

  /** Adds an item to those that `onWake` republishes. */
  publish(itemKind: ItemKind, key: Key, item: VerifiedItem): void {
    this.#republisher.add({ itemKind, key: key.slice(), item }, this.#state.nowMs)
  }

  cancel(hostId: number): void {
    for (const lookup of this.#lookups) {
      if (lookup.plan.hostId === hostId) {
        this.#forget(lookup)
      }
    }
  }

  /** Republishes the records that are due. Those beyond the limit are postponed. */
  onWake(): void {
    const { nowMs, dateMs, random } = this.#state
    while (this.#republishingCount < MESH_REPUBLISHING_MAX) {
      const due = this.#republisher.takeDue(nowMs, dateMs, random())
      if (due === undefined) {
        return
      }

      this.put(undefined, due.itemKind, due.key, due.item)
    }

    this.#republisher.postpone(nowMs)
  }

  /**
   * Starts any new paths that are due, and reports the lookups that have finished. The machine
   * calls this after every input.
   */
  settle(): void {
    const { nowMs } = this.#state
    for (const lookup of this.#lookups) {
      lookup.widenIfSlow(nowMs)

      while (!lookup.isOver(nowMs) && lookup.wantsPath) {
        this.#startPath(lookup)
      }

      if (!lookup.isOver(nowMs)) {
        continue
      }

      // A write that looks finished is first read back, to check that its record can be found. That
      // makes `isOver` false again, unless no neighbour is left to ask.
      if (nowMs < lookup.deadlineMs && lookup.wantsReadBack) {
        this.#startReadBack(lookup)
      }

      if (!lookup.isOver(nowMs)) {
        continue
      }

      this.#forget(lookup)

      const { hostId } = lookup.plan
      if (hostId !== undefined) {
        this.#state.emit({ kind: 'done', lookup: hostId, result: lookup.result })
      }
    }
  }

  #begin(request: Omit<LookupPlan, 'wireId'>): Lookup {
    const { hostId, key } = request
    if (key.length !== NODE_BYTES) {
      throw new RangeError(`key has ${key.length} bytes, not ${NODE_BYTES}`)
    }

    const isRepublishing = hostId === undefined
    const hostLookupCount = this.#lookups.size - this.#republishingCount
    if (!isRepublishing && hostLookupCount >= MESH_LOOKUPS_MAX) {
      throw new RangeError(`more than ${MESH_LOOKUPS_MAX} lookups`)
    }

    if (isRepublishing) {
      this.#republishingCount++
    }

    const plan = { ...request, wireId: this.#newLookupId(), key: key.slice() }
    const lookup = new Lookup(plan, this.#state.nowMs, () => this.#expectedPathMs)
    this.#lookups.add(lookup)
    return lookup
  }

  // ---- sending paths ----------------------------------------------------------------------------

  #startPath(lookup: Lookup): void {
    const beganAtMs = this.#state.nowMs
    const wasSent = this.#sendRequest(lookup, lookup.plan, {
      onAnswer: (answer, from) => {
        this.#pathTimeout.recordDuration(this.#state.nowMs - beganAtMs)
        this.#onPathAnswer(lookup, from, answer)
      },
      onUnanswered: () => lookup.onPathEnded(0),
    })

    if (wasSent) {
      lookup.onPathStarted()
    } else {
      lookup.onOutOfNeighbours()
    }
  }

  /**
   * Searches for the stored record through an unused neighbour. This exposes nodes that only claim
   * to have stored it.
   */
  #startReadBack(lookup: Lookup): void {
    const kind = lookup.plan.kind === 'store' ? 'findValue' : 'getProviders'
    const search = {
      kind,
      wireId: this.#newLookupId(),
      bytes: NO_BYTES,
      detours: MESH_DETOURS,
    } as const

    const wasSent = this.#sendRequest(lookup, search, {
      onAnswer: (answer) => {
        const wasFound = itemsIn(answer).some((item) => equalBytes(item, lookup.plan.bytes))
        if (wasFound) {
          lookup.onReadBackDone()
        } else {
          lookup.onReadBackFailed()
        }
      },
      onUnanswered: () => lookup.onReadBackFailed(),
    })

    if (wasSent) {
      lookup.onReadBackStarted()
    } else {
      lookup.onReadBackDone()
    }
  }

  /** Starts one path with a full budget of hops. Returns false if it cannot be sent. */
  #sendRequest(
    lookup: Lookup,
    { kind, wireId, bytes, detours }: PathRequest,
    listener: PathListener,
  ): boolean {
    const message = {
      kind,
      token: 0, // The router assigns the real token when it sends the request.
      lookup: wireId,
      hops: MESH_HOPS_MAX,
      detours,
      withinMs: Math.min(MESH_PATH_TIMEOUT_MS, lookup.deadlineMs - this.#state.nowMs),
      key: lookup.plan.key,
      bytes,
    }

    return this.#router.startPath(message, { kind: 'own', lookup, ...listener })
  }

  /**
   * Generates a lookup id, and registers it so that the router refuses the lookup if it loops back
   * to this node.
   */
  #newLookupId(): bigint {
    const { random } = this.#state
    const wireId = (BigInt(randomU32(random)) << 32n) | BigInt(randomU32(random))
    this.#router.registerOwnLookup(wireId)

    return wireId
  }

  // ---- handling their answers -------------------------------------------------------------------

  #onPathAnswer(lookup: Lookup, from: RoutingEntry, answer: PathAnswer): void {
    const { kind, key } = lookup.plan
    const hops = incrementHops(answer.hops)
    lookup.onPathEnded(hops)

    if (answer.kind === 'stored') {
      lookup.addCopies(Math.min(answer.copies, MESH_PATH_COPIES_MAX))
    }

    // A search for nodes wants this answer. For any other search, it means that nothing was found.
    if (answer.kind === 'nodes') {
      lookup.findings.addNodes(answer.nodes)
      if (kind === 'findNode') {
        lookup.countResult(hops, this.#state.nowMs)
      } else {
        lookup.onNothingFound()
      }
    }

    // An item that another path has already delivered counts at once. A new one is verified first.
    const result: PathResult = { hops, isCounted: false }
    for (const bytes of itemsIn(answer)) {
      if (lookup.findings.hasItem(bytes)) {
        this.#countResult(lookup, result)
      } else {
        lookup.onVerificationStarted()
        this.#state.verify(toItemKind(kind), key, bytes, (item) =>
          this.#onVerified(lookup, from, result, item),
        )
      }
    }
  }

  #onVerified(
    lookup: Lookup,
    from: RoutingEntry,
    result: PathResult,
    item: VerifiedItem | undefined,
  ): void {
    const hasEnded = !this.#lookups.has(lookup)
    if (hasEnded) {
      return
    }

    lookup.onVerificationEnded()

    if (item === undefined) {
      return this.#state.reject(from, 'unverified')
    }

    this.#addItem(lookup, item)
    this.#countResult(lookup, result)
  }

  #addItem(lookup: Lookup, item: VerifiedItem): void {
    const { hostId, kind } = lookup.plan
    const isNew = lookup.findings.addItem(toItemKind(kind), item)
    if (isNew && hostId !== undefined) {
      this.#state.emit({ kind: 'found', lookup: hostId, item })
    }
  }

  #countResult(lookup: Lookup, result: PathResult): void {
    if (!result.isCounted) {
      lookup.countResult(result.hops, this.#state.nowMs)
    }

    result.isCounted = true
  }

  #forget(lookup: Lookup): void {
    this.#lookups.delete(lookup)

    if (lookup.plan.hostId === undefined) {
      this.#republishingCount--
    }

    this.#router.abandonPaths(lookup)
  }

  /** The time within which a path normally answers. */
  get #expectedPathMs(): number {
    return this.#pathTimeout.estimateMs(this.#state.links.neighbours.medianRoundTripMs)
  }
}
