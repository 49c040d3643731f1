// Runs the lookups that this node started: begins them, adds paths and reports the results. Also republishes the node's own records.

import { equalBytes } from '../../core/base/bytes.ts'
import { randomU32 } from '../../core/base/machine-interface.ts'
import type { Key } from '../types.ts'
import { NODE_BYTES } from './distance.ts'
import {
  MESH_COPIES_OF_PATH,
  MESH_DETOURS,
  MESH_DETOURS_THOROUGH,
  MESH_HOPS_MAX,
  MESH_LOOKUPS_MAX,
  MESH_NEAR,
  MESH_NODES_MAX,
  MESH_PATH_MS,
  MESH_PATHS,
  MESH_PATHS_MAX,
  MESH_PATIENCE_MS_MAX,
  MESH_PATIENCE_MS_MIN,
  MESH_PATIENCE_ROUND_TRIPS,
  MESH_PUBLISHING_MAX,
  MESH_STORE_DETOURS,
  MESH_STORE_PATHS,
} from './limits.ts'
import { Lookup } from './lookup.ts'
import type { AskKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { MeshRepublisher } from './republisher.ts'
import type { OwnPath, PathAnswer } from './request-table.ts'
import { givenOf, isPut, oneMore, type RequestRouter } from './router.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Checked, MeshConfig, PublicationKind } from './types.ts'

/** The result of one path. It may contain several items to verify, but counts once. */
interface Brought {
  readonly hops: number
  agreed: boolean
}

const PUTS = { record: 'store', provided: 'addProvider' } as const
const NOTHING = new Uint8Array()

export class Lookups {
  readonly #ground: NodeState
  readonly #carrier: RequestRouter
  readonly #config: Pick<MeshConfig, 'paths' | 'pathsMax'>
  readonly #patience = new PathTimeout()
  readonly #published = new MeshRepublisher()
  /** Lookups with their active paths. */
  readonly #lookups = new Map<Lookup, Set<OwnPath>>()
  /** How many of the lookups republish a record. The host gets no effects of these. */
  #publishing = 0

  constructor(ground: NodeState, carrier: RequestRouter, config: Pick<MeshConfig, 'paths' | 'pathsMax'>) {
    this.#ground = ground
    this.#carrier = carrier
    this.#config = config
  }

  get wakeAtMs(): number | undefined {
    let first = this.#published.wakeAtMs
    for (const { wakeAtMs } of this.#lookups.keys())
      if (first === undefined || wakeAtMs < first) first = wakeAtMs
    return first
  }

  find(host: number, kind: AskKind, key: Key, isThorough: boolean): void {
    const detours = isThorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS
    const lookup = this.#begin(host, kind, key, NOTHING, detours)
    const { held, links, nowMs, dateMs } = this.#ground
    if (kind === 'findNode') return lookup.namesNodes(links.neighbours.nodesNear(key, MESH_NODES_MAX))
    const record = kind === 'findValue' ? held.record(key, dateMs) : undefined
    const here = kind === 'getProviders' ? held.providers(key, dateMs) : record === undefined ? [] : [record]
    for (const item of here) this.#brings(lookup, item)
    if (here.length > 0) lookup.agrees(0, nowMs, this.#patienceMs)
  }

  put(host: number | undefined, given: PublicationKind, key: Key, item: Checked): void {
    const lookup = this.#begin(host, PUTS[given], key, item.bytes, MESH_STORE_DETOURS)
    const { held, links, dateMs } = this.#ground
    const isNear = links.neighbours.nearerThanUs(key) < MESH_NEAR
    if (isNear && held.put(given, key, item, dateMs)) lookup.keeps(1)
  }

  publish(given: PublicationKind, key: Key, item: Checked): void {
    this.#published.add({ given, key: key.slice(), item }, this.#ground.nowMs)
  }

  retract(key: Key): void {
    this.#published.remove(key)
  }

  cancel(host: number): void {
    for (const lookup of this.#lookups.keys()) if (lookup.plan.host === host) this.#forgets(lookup)
  }

  wakes(): void {
    const { nowMs, dateMs, random } = this.#ground
    while (this.#publishing < MESH_PUBLISHING_MAX) {
      const due = this.#published.takeDue(nowMs, dateMs, random())
      if (due === undefined) return
      this.put(undefined, due.given, due.key, due.item)
    }
    this.#published.postpone(nowMs)
  }

  /** Runs after every input. Begins the paths that lookups need, and completes finished lookups. */
  settle(): void {
    const { nowMs } = this.#ground
    for (const lookup of this.#lookups.keys()) {
      lookup.waited(nowMs, this.#patienceMs)
      while (!lookup.isOver(nowMs) && lookup.wantsPath) this.#beginsPath(lookup)
      if (!lookup.isOver(nowMs)) continue
      if (nowMs < lookup.deadlineMs && lookup.wantsReadBack) this.#readsBack(lookup)
      if (!lookup.isOver(nowMs)) continue
      this.#forgets(lookup)
      const { host } = lookup.plan
      if (host !== undefined) this.#ground.do({ kind: 'done', lookup: host, result: lookup.result })
    }
  }

  #begin(host: number | undefined, kind: AskKind, key: Key, bytes: Uint8Array, detours: number): Lookup {
    if (key.length !== NODE_BYTES) throw new RangeError(`key has ${key.length} bytes, not ${NODE_BYTES}`)
    if (host !== undefined && this.#lookups.size - this.#publishing >= MESH_LOOKUPS_MAX)
      throw new RangeError(`more than ${MESH_LOOKUPS_MAX} lookups`)
    if (host === undefined) this.#publishing++
    const { nowMs } = this.#ground
    const finding = {
      paths: this.#config.paths ?? MESH_PATHS,
      pathsMax: this.#config.pathsMax ?? MESH_PATHS_MAX,
    }
    const storing = { paths: MESH_STORE_PATHS, pathsMax: MESH_PATHS_MAX }
    const plan = {
      host,
      number: this.#number(),
      kind,
      key: key.slice(),
      bytes,
      detours,
      ...(isPut(kind) ? storing : finding),
    }
    const lookup = new Lookup(plan, nowMs, this.#patienceMs)
    this.#lookups.set(lookup, new Set())
    return lookup
  }

  #beginsPath(lookup: Lookup): void {
    const { kind, key, bytes, number, detours } = lookup.plan
    const beganAtMs = this.#ground.nowMs
    const usedBefore = lookup.used.size
    const paths = this.#lookups.get(lookup)
    const path: OwnPath = {
      used: lookup.used,
      answered: (answer, from) => {
        paths?.delete(path)
        this.#patience.measured(this.#ground.nowMs - beganAtMs)
        this.#pathAnswered(lookup, from, answer)
      },
      ended: () => {
        paths?.delete(path)
        if (lookup.used.size === usedBefore) lookup.pathFails()
        else lookup.pathEnds(0)
      },
    }
    lookup.pathBegins()
    paths?.add(path)
    this.#asks(kind, key, bytes, number, detours, lookup.deadlineMs, path)
  }

  /** Searches for the stored record through an unused neighbour. This exposes nodes that only claim to have stored it. */
  #readsBack(lookup: Lookup): void {
    const { kind, key, bytes } = lookup.plan
    const usedBefore = lookup.used.size
    const paths = this.#lookups.get(lookup)
    const isOver = (isThere: boolean) => {
      paths?.delete(path)
      lookup.wasReadBack(isThere)
    }
    const path: OwnPath = {
      used: lookup.used,
      answered: (answer) => {
        const told =
          answer.kind === 'record' ? [answer.bytes] : answer.kind === 'providers' ? answer.provided : []
        isOver(told.some((one) => equalBytes(one, bytes)))
      },
      ended: () => isOver(lookup.used.size === usedBefore),
    }
    lookup.readsBack()
    paths?.add(path)
    const asks = kind === 'store' ? 'findValue' : 'getProviders'
    this.#asks(asks, key, NOTHING, this.#number(), MESH_DETOURS, lookup.deadlineMs, path)
  }

  #asks(
    kind: AskKind,
    key: Key,
    bytes: Uint8Array,
    lookup: bigint,
    detours: number,
    deadlineMs: number,
    path: OwnPath,
  ): void {
    // The router treats it like a request from a neighbour, with all hops left.
    const withinMs = Math.min(MESH_PATH_MS, deadlineMs - this.#ground.nowMs)
    this.#carrier.begin({ kind, token: 0, lookup, hops: MESH_HOPS_MAX, detours, withinMs, key, bytes }, path)
  }

  /** Returns the id of a new lookup. The router refuses that lookup if it comes back to this node. */
  #number(): bigint {
    const { random } = this.#ground
    const number = (BigInt(randomU32(random)) << 32n) | BigInt(randomU32(random))
    this.#carrier.originates(number)
    return number
  }

  #pathAnswered(lookup: Lookup, from: RoutingEntry, answer: PathAnswer): void {
    const { kind, key } = lookup.plan
    const hops = oneMore(answer.hops)
    lookup.pathEnds(hops)
    if (answer.kind === 'stored') return lookup.keeps(Math.min(answer.copies, MESH_COPIES_OF_PATH))
    if (answer.kind === 'nodes') {
      lookup.namesNodes(answer.nodes)
      if (kind === 'findNode') lookup.agrees(hops, this.#ground.nowMs, this.#patienceMs)
      else lookup.pathIsFruitless()
      return
    }
    const brought: Brought = { hops, agreed: false }
    for (const bytes of answer.kind === 'record' ? [answer.bytes] : answer.provided) {
      if (lookup.knows(bytes)) this.#agrees(lookup, brought)
      else {
        lookup.verifies()
        this.#ground.verify(givenOf(kind), key, bytes, (item) => this.#found(lookup, from, brought, item))
      }
    }
  }

  #found(lookup: Lookup, from: RoutingEntry, brought: Brought, item: Checked | undefined): void {
    if (!this.#lookups.has(lookup)) return
    lookup.verified()
    if (item === undefined) return this.#ground.lie(from, 'unverified')
    this.#brings(lookup, item)
    this.#agrees(lookup, brought)
  }

  #brings(lookup: Lookup, item: Checked): void {
    const { host } = lookup.plan
    if (lookup.brings(item) && host !== undefined) this.#ground.do({ kind: 'found', lookup: host, item })
  }

  #agrees(lookup: Lookup, brought: Brought): void {
    if (!brought.agreed) lookup.agrees(brought.hops, this.#ground.nowMs, this.#patienceMs)
    brought.agreed = true
  }

  #forgets(lookup: Lookup): void {
    const paths = this.#lookups.get(lookup)
    this.#lookups.delete(lookup)
    if (lookup.plan.host === undefined) this.#publishing--
    if (paths !== undefined && paths.size > 0) this.#carrier.forget(paths)
  }

  get #patienceMs(): number {
    return this.#patience.ms(this.#ground.links.neighbours.medianRoundTripMs)
  }
}

const UNKNOWN_ROUND_TRIP_MS = 200

/** How long a path may be silent before another one starts: the mean time plus four times its deviation, as in TCP. */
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
        ? (roundTripMs ?? UNKNOWN_ROUND_TRIP_MS) * MESH_PATIENCE_ROUND_TRIPS
        : this.#meanMs + 4 * this.#spreadMs
    return Math.min(MESH_PATIENCE_MS_MAX, Math.max(MESH_PATIENCE_MS_MIN, ms))
  }
}
