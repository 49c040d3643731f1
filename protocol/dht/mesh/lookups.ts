// Runs the lookups that this node starts, by launching their paths and reporting their results. It
// also republishes the node's own records.

import { equalBytes } from '../../core/base/bytes.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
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
import type { OwnPath, PathAnswer } from './request-table.ts'
import { isPut, itemKindOf, nextHop, type RequestRouter } from './router.ts'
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
 * Bounds on how long a lookup waits for its paths before starting another. Until the duration of a
 * path has been measured, the wait is MESH_HEDGE_ROUND_TRIPS times the median round-trip time to
 * the neighbours.
 */
export const MESH_HEDGE_MS_MIN = 400
export const MESH_HEDGE_MS_MAX = 3_000
const MESH_HEDGE_ROUND_TRIPS = 6
/**
 * Interval at which our own records are republished, with 25% jitter. After this interval, 15 of
 * the 20 nodes that hold a copy are still online on average, assuming that session lengths follow a
 * Weibull distribution with a mean of 24 minutes.
 */
export const MESH_REPUBLISH_MS = 600_000
/** Maximum number of records that a node republishes. Adding another throws a RangeError. */
const MESH_PUBLISHED_MAX = 256
/**
 * Maximum number of records that are republished at the same time, so that the node has capacity
 * left for other work.
 */
const MESH_PUBLISHING_MAX = 4

// ---- republishing
//
// Only a record's owner republishes it. Other nodes do not replicate records among themselves. Once
// the owner is offline, a record therefore lasts only until it expires or the nodes that hold it
// have left.

interface MeshPublication {
  readonly itemKind: PublicationKind
  readonly key: Key
  readonly item: VerifiedItem
}

const POSTPONED_MS = 1_000

export class MeshRepublisher {
  readonly #publications = new Map<string, MeshPublication & { dueAtMs: number }>()

  get wakeAtMs(): number {
    let first = NEVER
    for (const { dueAtMs } of this.#publications.values()) {
      first = Math.min(first, dueAtMs)
    }

    return first
  }

  /** Adds a record, which is due for publication immediately. */
  add(publication: MeshPublication, nowMs: number): void {
    // A key can have both a record and a provider entry, for example when a peer publishes a value
    // and also provides it.
    const name = publication.itemKind + toBase64url(publication.key)
    if (!this.#publications.has(name) && this.#publications.size >= MESH_PUBLISHED_MAX) {
      throw new RangeError(`more than ${MESH_PUBLISHED_MAX} records are published`)
    }

    this.#publications.set(name, { ...publication, dueAtMs: nowMs })
  }

  /** Delays the records that are due, because too many are already being republished. */
  postpone(nowMs: number): void {
    for (const publication of this.#publications.values()) {
      publication.dueAtMs = Math.max(publication.dueAtMs, nowMs + POSTPONED_MS)
    }
  }

  /**
   * Returns a record that is due and schedules its next publication. `chance` is a random number
   * that adds jitter, so that records are not all republished at the same moment.
   */
  takeDue(nowMs: number, dateMs: number, chance: number): MeshPublication | undefined {
    for (const [name, publication] of this.#publications) {
      if (publication.item.expiresAtMs <= dateMs) {
        this.#publications.delete(name)
      } else if (publication.dueAtMs <= nowMs) {
        publication.dueAtMs = nowMs + MESH_REPUBLISH_MS * (0.75 + chance / 2)
        return publication
      }
    }

    return undefined
  }
}

/**
 * The result of one path. It may contain several items to verify, but counts only once towards the
 * quorum.
 */
interface PathResult {
  readonly hops: number
  agreed: boolean
}

type PathRequest = Pick<Lookup['plan'], 'kind' | 'number' | 'bytes' | 'detours'>
/** `wasSent` is false if no unused neighbour was left to start the path. */
type PathListener = Pick<OwnPath, 'answered'> & { ended(wasSent: boolean): void }

/** Returns the records or provider entries in an answer. */
const itemsIn = (answer: PathAnswer) =>
  answer.kind === 'record' ? [answer.bytes] : answer.kind === 'providers' ? answer.provided : []

const PUTS = { record: 'store', provided: 'addProvider' } as const

export class Lookups {
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #config: Pick<MeshConfig, 'paths' | 'pathsMax'>
  readonly #pathTimeout = new PathTimeout()
  readonly #published = new MeshRepublisher()
  readonly #lookups = new Set<Lookup>()
  /** Number of running lookups that republish a record. These are not reported to the host. */
  #publishing = 0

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
      this.#published.wakeAtMs,
      ...Array.from(this.#lookups, ({ wakeAtMs }) => wakeAtMs),
    )
  }

  find(host: number, kind: RequestKind, key: Key, isThorough: boolean): void {
    const detours = isThorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS
    const lookup = this.#begin(host, kind, key, NO_BYTES, detours)
    const { held, links, nowMs, dateMs } = this.#state

    if (kind === 'findNode') {
      return lookup.addNodes(links.neighbours.nodesNear(key, MESH_NODES_MAX))
    }

    const record = kind === 'findValue' ? held.record(key, dateMs) : undefined
    const here =
      kind === 'getProviders' ? held.providers(key, dateMs) : record === undefined ? [] : [record]
    for (const item of here) {
      this.#addItem(lookup, item)
    }

    if (here.length > 0) {
      lookup.countResult(0, nowMs, this.#hedgeAfterMs)
    }
  }

  put(host: number | undefined, itemKind: PublicationKind, key: Key, item: VerifiedItem): void {
    const lookup = this.#begin(host, PUTS[itemKind], key, item.bytes, MESH_STORE_DETOURS)
    const { held, links, dateMs } = this.#state
    const isNear = links.neighbours.nearerThanUs(key) < MESH_NEAR
    if (isNear && held.put(itemKind, key, item, dateMs)) {
      lookup.copies++
    }
  }

  publish(itemKind: PublicationKind, key: Key, item: VerifiedItem): void {
    this.#published.add({ itemKind, key: key.slice(), item }, this.#state.nowMs)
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
    while (this.#publishing < MESH_PUBLISHING_MAX) {
      const due = this.#published.takeDue(nowMs, dateMs, random())
      if (due === undefined) {
        return
      }

      this.put(undefined, due.itemKind, due.key, due.item)
    }

    this.#published.postpone(nowMs)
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

    if (host !== undefined && this.#lookups.size - this.#publishing >= MESH_LOOKUPS_MAX) {
      throw new RangeError(`more than ${MESH_LOOKUPS_MAX} lookups`)
    }

    if (host === undefined) {
      this.#publishing++
    }

    const { paths = MESH_PATHS, pathsMax = MESH_PATHS_MAX } = isPut(kind)
      ? { paths: MESH_STORE_PATHS }
      : this.#config
    const plan = {
      host,
      number: this.#number(),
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
        this.#pathAnswered(lookup, from, answer)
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
    const search = { kind, number: this.#number(), bytes: NO_BYTES, detours: MESH_DETOURS } as const
    lookup.startReadBack()
    this.#sendRequest(lookup, search, {
      answered: (answer) =>
        lookup.endReadBack(itemsIn(answer).some((item) => equalBytes(item, lookup.plan.bytes))),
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
  #number(): bigint {
    const { random } = this.#state
    const number = (BigInt(randomU32(random)) << 32n) | BigInt(randomU32(random))
    this.#router.markAsOurs(number)

    return number
  }

  #pathAnswered(lookup: Lookup, from: RoutingEntry, answer: PathAnswer): void {
    const { kind, key } = lookup.plan
    const hops = nextHop(answer.hops)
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

    const result: PathResult = { hops, agreed: false }
    for (const bytes of itemsIn(answer)) {
      if (lookup.knows(bytes)) {
        this.#countResult(lookup, result)
      } else {
        lookup.verifying++
        this.#state.verify(itemKindOf(kind), key, bytes, (item) =>
          this.#found(lookup, from, result, item),
        )
      }
    }
  }

  #found(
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
    if (!result.agreed) {
      lookup.countResult(result.hops, this.#state.nowMs, this.#hedgeAfterMs)
    }

    result.agreed = true
  }

  #forget(lookup: Lookup): void {
    this.#lookups.delete(lookup)

    if (lookup.plan.host === undefined) {
      this.#publishing--
    }

    if (lookup.paths.size > 0) {
      this.#router.forget(lookup.paths)
    }
  }

  get #hedgeAfterMs(): number {
    return this.#pathTimeout.ms(this.#state.links.neighbours.medianRoundTripMs)
  }
}

const UNKNOWN_ROUND_TRIP_MS = 200

/**
 * Estimates how long to wait for a path before starting another. Like TCP's retransmission timeout,
 * it is the smoothed mean plus four times the deviation.
 */
export class PathTimeout {
  #meanMs: number | undefined
  #spreadMs = 0

  measured(ms: number): void {
    if (this.#meanMs === undefined) {
      this.#meanMs = ms
      this.#spreadMs = ms / 2
      return
    }

    this.#spreadMs += (Math.abs(ms - this.#meanMs) - this.#spreadMs) / 4
    this.#meanMs += (ms - this.#meanMs) / 8
  }

  ms(roundTripMs: number | undefined): number {
    const ms =
      this.#meanMs === undefined
        ? (roundTripMs ?? UNKNOWN_ROUND_TRIP_MS) * MESH_HEDGE_ROUND_TRIPS
        : this.#meanMs + 4 * this.#spreadMs

    return Math.min(MESH_HEDGE_MS_MAX, Math.max(MESH_HEDGE_MS_MIN, ms))
  }
}
