// Runs the lookups that this node starts, by launching their paths and reporting their results. It
// also republishes the node's own records.

import { equalBytes } from '../../core/base/bytes.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import {
  MESH_DETOURS,
  MESH_HOPS_MAX,
  MESH_LOOKUPS_MAX,
  MESH_NEAR,
  MESH_NODES_MAX,
  MESH_PATH_MS,
} from './limits.ts'
import { Lookup } from './lookup.ts'
import type { RequestKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { PathTimeout } from './path-timeout.ts'
import { MeshRepublisher } from './republisher.ts'
import type { OwnPath, PathAnswer } from './request-table.ts'
import { incrementHops, isPut, type RequestRouter, toItemKind } from './router.ts'
import type { RoutingEntry } from './routing-table.ts'
import { type MeshConfig, NODE_BYTES, type PublicationKind, type VerifiedItem } from './types.ts'

/**
 * Number of detours allowed when storing a record. Every node on the path that is near the key
 * keeps a copy.
 */
const MESH_STORE_DETOURS = 4
/**
 * Number of detours allowed in a thorough lookup. As long as a request has more than MESH_DETOURS
 * detours left, a node that gets an empty answer tries another neighbour too.
 */
const MESH_DETOURS_THOROUGH = 3
/** Number of parallel paths that a lookup starts with. This is one more than Kademlia's alpha. */
const MESH_PATHS = 4
/**
 * Maximum number of paths per lookup, which is one for each of a client's links. A lookup may need
 * all of them: if 20% of the nodes are malicious, two thirds of all five-hop paths fail. Paths also
 * fail when they reach a node that has already forwarded the same lookup.
 */
const MESH_PATHS_MAX = 20
/**
 * Number of parallel paths that a write starts with. Each begins at a different neighbour and
 * leaves its own chain of copies.
 */
const MESH_STORE_PATHS = 4
/**
 * Maximum number of copies credited to one path: one at its end and one per detour. The cap is
 * needed because malicious nodes can claim any number.
 */
const MESH_COPIES_OF_PATH = 5
/**
 * Maximum number of records that are republished at the same time, so that the node has capacity
 * left for other work.
 */
const MESH_PUBLISHING_MAX = 4

/**
 * The result of one path. It may contain several items to verify, but counts only once towards the
 * quorum.
 */
interface PathResult {
  readonly hops: number
  isCounted: boolean
}

type PathRequest = Pick<Lookup['plan'], 'kind' | 'number' | 'bytes' | 'detours'>
/** `wasSent` is false if no unused neighbour was left to start the path. */
type PathListener = Pick<OwnPath, 'answered'> & { ended(wasSent: boolean): void }

/** Returns the records or provider entries in an answer. */
function itemsIn(answer: PathAnswer): readonly Uint8Array[] {
  if (answer.kind === 'record') {
    return [answer.bytes]
  }

  return answer.kind === 'providers' ? answer.provided : []
}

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

  find(host: number, kind: RequestKind, key: Key, isThorough: boolean): void {
    const detours = isThorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS
    const lookup = this.#begin(host, kind, key, NO_BYTES, detours)
    const { links, nowMs } = this.#state

    if (kind === 'findNode') {
      return lookup.addNodes(links.neighbours.nodesNear(key, MESH_NODES_MAX))
    }

    // What this node stores itself counts as the result of one path.
    const localItems = this.#findLocally(kind, key)
    for (const item of localItems) {
      this.#addItem(lookup, item)
    }

    if (localItems.length > 0) {
      lookup.countResult(0, nowMs, this.#hedgeAfterMs)
    }
  }

  #findLocally(kind: RequestKind, key: Key): readonly VerifiedItem[] {
    const { held, dateMs } = this.#state
    if (kind === 'getProviders') {
      return held.providers(key, dateMs)
    }

    const record = kind === 'findValue' ? held.record(key, dateMs) : undefined
    return record === undefined ? [] : [record]
  }

  put(host: number | undefined, itemKind: PublicationKind, key: Key, item: VerifiedItem): void {
    const lookup = this.#begin(host, STORE_REQUESTS[itemKind], key, item.bytes, MESH_STORE_DETOURS)

    const { held, links, dateMs } = this.#state
    const isNear = links.neighbours.nearerThanUs(key) < MESH_NEAR
    if (isNear && held.put(itemKind, key, item, dateMs)) {
      lookup.copies++
    }
  }

  publish(itemKind: PublicationKind, key: Key, item: VerifiedItem): void {
    this.#republisher.add({ itemKind, key: key.slice(), item }, this.#state.nowMs)
  }

  cancel(host: number): void {
    for (const lookup of this.#lookups) {
      if (lookup.plan.host === host) {
        this.#forget(lookup)
      }
    }
  }

  onWake(): void {
    const { nowMs, dateMs, random } = this.#state
    while (this.#republishingCount < MESH_PUBLISHING_MAX) {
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
      lookup.hedgeIfDue(nowMs, this.#hedgeAfterMs)

      while (!lookup.isOver(nowMs) && lookup.wantsPath) {
        this.#startPath(lookup)
      }

      if (!lookup.isOver(nowMs)) {
        continue
      }

      // Starting a read-back reopens the lookup.
      if (nowMs < lookup.deadlineMs && lookup.wantsReadBack) {
        this.#startReadBack(lookup)
      }

      if (!lookup.isOver(nowMs)) {
        continue
      }

      this.#forget(lookup)

      const { host } = lookup.plan
      if (host !== undefined) {
        this.#state.emit({ kind: 'done', lookup: host, result: lookup.result })
      }
    }
  }

  #begin(
    host: number | undefined,
    kind: RequestKind,
    key: Key,
    bytes: Uint8Array,
    detours: number,
  ): Lookup {
    if (key.length !== NODE_BYTES) {
      throw new RangeError(`key has ${key.length} bytes, not ${NODE_BYTES}`)
    }

    if (host !== undefined && this.#lookups.size - this.#republishingCount >= MESH_LOOKUPS_MAX) {
      throw new RangeError(`more than ${MESH_LOOKUPS_MAX} lookups`)
    }

    if (host === undefined) {
      this.#republishingCount++
    }

    const isWrite = isPut(kind)
    const paths = isWrite ? MESH_STORE_PATHS : (this.#config.paths ?? MESH_PATHS)
    const pathsMax = isWrite ? MESH_PATHS_MAX : (this.#config.pathsMax ?? MESH_PATHS_MAX)
    const plan = {
      host,
      number: this.#newLookupId(),
      kind,
      key: key.slice(),
      bytes,
      detours,
      paths,
      pathsMax,
    }

    const lookup = new Lookup(plan, this.#state.nowMs, this.#hedgeAfterMs)
    this.#lookups.add(lookup)
    return lookup
  }

  #startPath(lookup: Lookup): void {
    const beganAtMs = this.#state.nowMs
    lookup.onPathStarted()
    this.#sendRequest(lookup, lookup.plan, {
      answered: (answer, from) => {
        this.#pathTimeout.measured(this.#state.nowMs - beganAtMs)
        this.#onPathAnswer(lookup, from, answer)
      },
      ended: (wasSent) => (wasSent ? lookup.onPathEnded(0) : lookup.onPathUnavailable()),
    })
  }

  /**
   * Searches for the stored record through an unused neighbour. This exposes nodes that only claim
   * to have stored it.
   */
  #startReadBack(lookup: Lookup): void {
    const kind = lookup.plan.kind === 'store' ? 'findValue' : 'getProviders'
    const search = {
      kind,
      number: this.#newLookupId(),
      bytes: NO_BYTES,
      detours: MESH_DETOURS,
    } as const

    lookup.startReadBack()
    this.#sendRequest(lookup, search, {
      answered: (answer) => {
        const wasFound = itemsIn(answer).some((item) => equalBytes(item, lookup.plan.bytes))
        lookup.endReadBack(wasFound)
      },
      ended: (wasSent) => lookup.endReadBack(!wasSent),
    })
  }

  /**
   * Starts one path. The router handles it like a neighbour's request with a full budget of hops.
   */
  #sendRequest(
    lookup: Lookup,
    { kind, number, bytes, detours }: PathRequest,
    listener: PathListener,
  ): void {
    const { used, paths, plan } = lookup
    const usedBefore = used.size
    const path: OwnPath = {
      used,
      answered: (answer, from) => {
        paths.delete(path)
        listener.answered(answer, from)
      },
      ended: () => {
        paths.delete(path)
        listener.ended(used.size > usedBefore)
      },
    }

    paths.add(path)

    const withinMs = Math.min(MESH_PATH_MS, lookup.deadlineMs - this.#state.nowMs)
    this.#router.begin(
      {
        kind,
        token: 0,
        lookup: number,
        hops: MESH_HOPS_MAX,
        detours,
        withinMs,
        key: plan.key,
        bytes,
      },
      path,
    )
  }

  /**
   * Generates a lookup id, and registers it so that the router refuses the lookup if it loops back
   * to this node.
   */
  #newLookupId(): bigint {
    const { random } = this.#state
    const number = (BigInt(randomU32(random)) << 32n) | BigInt(randomU32(random))
    this.#router.markAsOurs(number)

    return number
  }

  #onPathAnswer(lookup: Lookup, from: RoutingEntry, answer: PathAnswer): void {
    const { kind, key } = lookup.plan
    const hops = incrementHops(answer.hops)
    lookup.onPathEnded(hops)

    if (answer.kind === 'stored') {
      lookup.copies += Math.min(answer.copies, MESH_COPIES_OF_PATH)
    }

    if (answer.kind === 'nodes') {
      lookup.addNodes(answer.nodes)
      if (kind === 'findNode') {
        lookup.countResult(hops, this.#state.nowMs, this.#hedgeAfterMs)
      } else {
        lookup.onPathEmpty()
      }
    }

    const result: PathResult = { hops, isCounted: false }
    for (const bytes of itemsIn(answer)) {
      if (lookup.knows(bytes)) {
        this.#countResult(lookup, result)
      } else {
        lookup.verifying++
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
    if (!this.#lookups.has(lookup)) {
      return
    }

    lookup.verifying--

    if (item === undefined) {
      return this.#state.reject(from, 'unverified')
    }

    this.#addItem(lookup, item)
    this.#countResult(lookup, result)
  }

  #addItem(lookup: Lookup, item: VerifiedItem): void {
    const { host } = lookup.plan
    if (lookup.addItem(item) && host !== undefined) {
      this.#state.emit({ kind: 'found', lookup: host, item })
    }
  }

  #countResult(lookup: Lookup, result: PathResult): void {
    if (!result.isCounted) {
      lookup.countResult(result.hops, this.#state.nowMs, this.#hedgeAfterMs)
    }

    result.isCounted = true
  }

  #forget(lookup: Lookup): void {
    this.#lookups.delete(lookup)

    if (lookup.plan.host === undefined) {
      this.#republishingCount--
    }

    if (lookup.paths.size > 0) {
      this.#router.forget(lookup.paths)
    }
  }

  get #hedgeAfterMs(): number {
    return this.#pathTimeout.ms(this.#state.links.neighbours.medianRoundTripMs)
  }
}
