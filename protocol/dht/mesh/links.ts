// Keeps the routing table up to date as links open, close or stop responding, and tells the host which additional links the
// mesh needs.

import { type Random, randomU32 } from '../../core/base/machine-interface.ts'
import { MESH_NEAREST_WANTED } from './limits.ts'
import { encodeMesh } from './messages.ts'
import { type RoutingEntry, RoutingTable } from './routing-table.ts'
import type { MeshEffect, Neighbour, NodeId } from './types.ts'

/** Ping timeout. A neighbour that misses it is used only as a last resort, until it sends another message. */
export const MESH_PONG_MS = 3_000
/** How often empty buckets are reported to the host, which may have to join a room temporarily to fill each of them. */
export const MESH_REFRESH_MS = 30_000

// ---- outstanding pings
//
// A node pings a neighbour that left a request unanswered, and the least recently seen neighbour of a full bucket when a newly
// linked peer could replace it.

interface Newcomer {
  readonly neighbour: Neighbour
  readonly node: NodeId
  readonly roundTripMs: number | undefined
}

interface Ping {
  readonly entry: RoutingEntry
  readonly sentAtMs: number
  readonly newcomer: Newcomer | undefined
}

class Pings {
  readonly #pings = new Map<number, Ping>()

  get wakeAtMs(): number | undefined {
    // The map is ordered by send time, so the first ping is the first to time out.
    for (const { sentAtMs } of this.#pings.values()) return sentAtMs + MESH_PONG_MS
    return undefined
  }

  isPinged(entry: RoutingEntry): boolean {
    return [...this.#pings.values()].some((ping) => ping.entry === entry)
  }

  isFree(token: number): boolean {
    return !this.#pings.has(token)
  }

  wait(token: number, entry: RoutingEntry, newcomer: Newcomer | undefined, nowMs: number): void {
    this.#pings.set(token, { entry, sentAtMs: nowMs, newcomer })
  }

  take(token: number, neighbour: Neighbour): Ping | undefined {
    const ping = this.#pings.get(token)
    if (ping?.entry.neighbour !== neighbour) return undefined
    this.#pings.delete(token)
    return ping
  }

  /**
   * Removes and returns the pings to a neighbour that has disconnected. If that neighbour was waiting to replace another, the
   * replacement is cancelled.
   */
  takeOf(neighbour: Neighbour): Ping[] {
    const taken: Ping[] = []
    for (const [token, ping] of this.#pings) {
      if (ping.newcomer?.neighbour === neighbour) this.#pings.set(token, { ...ping, newcomer: undefined })
      if (ping.entry.neighbour !== neighbour) continue
      this.#pings.delete(token)
      taken.push(ping)
    }
    return taken
  }

  takeOverdue(nowMs: number): Ping[] {
    const overdue: Ping[] = []
    for (const [token, ping] of this.#pings) {
      if (ping.sentAtMs + MESH_PONG_MS > nowMs) break
      this.#pings.delete(token)
      overdue.push(ping)
    }
    return overdue
  }
}

export class MeshLinks {
  readonly neighbours: RoutingTable
  readonly #random: Random
  readonly #emit: (effect: MeshEffect) => void
  readonly #pings = new Pings()
  /** When to report the wanted links. Undefined if the mesh needs none. */
  #refreshAtMs: number | undefined
  #refreshedAtMs = 0

  constructor(self: NodeId, random: Random, effect: (effect: MeshEffect) => void) {
    this.neighbours = new RoutingTable(self)
    this.#random = random
    this.#emit = effect
  }

  get wakeAtMs(): number | undefined {
    const [ping, refresh] = [this.#pings.wakeAtMs, this.#refreshAtMs]
    return ping === undefined || refresh === undefined ? (ping ?? refresh) : Math.min(ping, refresh)
  }

  linked(newcomer: Newcomer, nowMs: number): void {
    if (this.neighbours.get(newcomer.neighbour) !== undefined)
      throw new RangeError(`${newcomer.neighbour} is already linked`)
    this.#add(newcomer, nowMs)
    this.#scheduleRefresh(nowMs)
  }

  unlinked(neighbour: Neighbour, nowMs: number): void {
    const pings = this.#pings.takeOf(neighbour)
    if (this.neighbours.get(neighbour) !== undefined) this.#remove(neighbour, pings, nowMs)
  }

  pong(entry: RoutingEntry, token: number, nowMs: number): boolean {
    const ping = this.#pings.take(token, entry.neighbour)
    if (ping === undefined) return false
    const roundTripMs = nowMs - ping.sentAtMs
    entry.roundTripMs = entry.roundTripMs === undefined ? roundTripMs : (entry.roundTripMs + roundTripMs) / 2
    if (ping.newcomer !== undefined) this.#emit({ kind: 'spare', neighbour: ping.newcomer.neighbour })
    return true
  }

  /**
   * Called when a neighbour leaves a request unanswered. A ping then shows whether the neighbour itself is offline or the
   * failure lies further along the path.
   */
  timedOut(entry: RoutingEntry, nowMs: number): void {
    this.neighbours.faulted(entry)
    this.#ping(entry, undefined, nowMs)
  }

  onWake(nowMs: number): void {
    for (const { entry, newcomer } of this.#pings.takeOverdue(nowMs)) {
      if (this.neighbours.get(entry.neighbour) !== entry) continue
      entry.silent = true
      if (newcomer === undefined) continue
      this.#emit({ kind: 'spare', neighbour: entry.neighbour })
      this.neighbours.remove(entry.neighbour)
      this.#add(newcomer, nowMs)
    }
    if (this.#refreshAtMs === undefined || this.#refreshAtMs > nowMs) return
    this.#refreshedAtMs = nowMs
    this.#emit({ kind: 'wanted', buckets: this.neighbours.empty, nearest: this.#isLonely })
    this.#refreshAtMs = nowMs + MESH_REFRESH_MS
    this.#scheduleRefresh(nowMs)
  }

  #add(newcomer: Newcomer, nowMs: number): void {
    const { neighbour, node, roundTripMs } = newcomer
    const added = this.neighbours.add(neighbour, node, roundTripMs, nowMs)
    if (added.kind === 'added') return
    // Only one new peer at a time can wait to replace a given neighbour.
    const cannotReplace = added.oldest === undefined || this.#pings.isPinged(added.oldest)
    if (cannotReplace) this.#emit({ kind: 'spare', neighbour })
    else this.#ping(added.oldest, newcomer, nowMs)
  }

  #remove(
    neighbour: Neighbour,
    pings: readonly { readonly newcomer: Newcomer | undefined }[],
    nowMs: number,
  ) {
    this.neighbours.remove(neighbour)
    for (const { newcomer } of pings) if (newcomer !== undefined) this.#add(newcomer, nowMs)
    this.#scheduleRefresh(nowMs)
  }

  #ping(entry: RoutingEntry, newcomer: Newcomer | undefined, nowMs: number): void {
    if (newcomer === undefined && this.#pings.isPinged(entry)) return
    let token = randomU32(this.#random)
    while (!this.#pings.isFree(token)) token = (token + 1) >>> 0
    this.#pings.wait(token, entry, newcomer, nowMs)
    this.#emit({ kind: 'send', neighbour: entry.neighbour, bytes: encodeMesh({ kind: 'ping', token }) })
  }

  get #isLonely(): boolean {
    return this.neighbours.size < MESH_NEAREST_WANTED
  }

  #scheduleRefresh(nowMs: number): void {
    const isWanted = this.#isLonely || this.neighbours.empty.length > 0
    if (!isWanted) this.#refreshAtMs = undefined
    else this.#refreshAtMs ??= Math.max(nowMs, this.#refreshedAtMs + MESH_REFRESH_MS)
  }
}
