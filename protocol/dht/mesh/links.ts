// Keeps a mesh node's Kademlia routing table up to date as links open, close or stop responding. It
// also tells the host, which opens and closes the links, which additional ones the mesh needs.
//
// The host may close a link that the routing table has no room for.

import { type Random, randomU32 } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { MESH_NEAREST_WANTED } from './limits.ts'
import { encodeMesh } from './messages.ts'
import type { RoutingEntry } from './routing-entry.ts'
import type { RoutingTable } from './routing-table.ts'
import type { MeshEffect, Neighbour, NodeId } from './types.ts'

/**
 * Ping timeout. A neighbour that does not answer in time is used only as a last resort until it
 * sends another message.
 */
export const MESH_PING_TIMEOUT_MS = 3_000
/**
 * How often empty buckets are reported to the host. To fill a bucket, the host may have to join a
 * room temporarily.
 */
export const MESH_REFRESH_MS = 30_000

/** A newly linked peer, which is not in the routing table yet. */
interface NewLink {
  readonly neighbour: Neighbour
  readonly node: NodeId
  readonly roundTripMs: number | undefined
}

/**
 * An outstanding ping. A node pings a neighbour that left a request unanswered. When a newly linked
 * peer belongs in a full bucket, the node also pings that bucket's least recently seen neighbour,
 * to see whether it should be replaced.
 */
interface Ping {
  readonly entry: RoutingEntry
  readonly sentAtMs: number
  /** The peer that replaces the pinged neighbour if the ping times out. */
  candidate: NewLink | undefined
}

export class MeshLinks {
  readonly #table: RoutingTable
  readonly #random: Random
  readonly #emit: (effect: MeshEffect) => void
  /** Outstanding pings by token, oldest first. */
  readonly #pings = new Map<number, Ping>()
  /** When to ask the host for more links, or NEVER while the mesh needs none. */
  #refreshAtMs = NEVER
  #refreshedAtMs = 0

  constructor(table: RoutingTable, random: Random, emit: (effect: MeshEffect) => void) {
    this.#table = table
    this.#random = random
    this.#emit = emit
  }

  get wakeAtMs(): number {
    const [oldest] = this.#pings.values()
    return Math.min((oldest?.sentAtMs ?? NEVER) + MESH_PING_TIMEOUT_MS, this.#refreshAtMs)
  }

  onLinked(candidate: NewLink, nowMs: number): void {
    if (this.#table.get(candidate.neighbour) !== undefined) {
      throw new RangeError(`${candidate.neighbour} is already linked`)
    }

    this.#addOrWait(candidate, nowMs)
    this.#scheduleRefresh(nowMs)
  }

  onUnlinked(neighbour: Neighbour, nowMs: number): void {
    // The peer may have been waiting to replace a neighbour.
    const pings = [...this.#pings]
    for (const [, ping] of pings) {
      if (ping.candidate?.neighbour === neighbour) {
        ping.candidate = undefined
      }
    }

    if (!this.#table.remove(neighbour)) {
      return
    }

    // A peer that was waiting to replace this neighbour can do so at once.
    for (const [token, { entry, candidate }] of pings) {
      if (entry.neighbour !== neighbour) {
        continue
      }

      this.#pings.delete(token)

      if (candidate !== undefined) {
        this.#addOrWait(candidate, nowMs)
      }
    }

    this.#scheduleRefresh(nowMs)
  }

  /** Returns false if the pong answers no ping that we sent to this neighbour. */
  acceptPong(entry: RoutingEntry, token: number, nowMs: number): boolean {
    const ping = this.#pings.get(token)
    if (ping?.entry.neighbour !== entry.neighbour) {
      return false
    }

    this.#pings.delete(token)
    entry.onPingAnswered(nowMs - ping.sentAtMs)

    // The neighbour is alive and keeps its place, so the peer that was waiting is not needed.
    if (ping.candidate !== undefined) {
      this.#emit({ kind: 'releaseLink', neighbour: ping.candidate.neighbour })
    }

    return true
  }

  /**
   * Called when a neighbour leaves a request unanswered. A ping then shows whether the neighbour
   * itself is offline or the failure lies further along the path.
   */
  onRequestTimeout(entry: RoutingEntry, nowMs: number): void {
    entry.addFault()
    if (!this.#isPinged(entry)) {
      this.#ping(entry, undefined, nowMs)
    }
  }

  onWake(nowMs: number): void {
    this.#expirePings(nowMs)
    this.#refreshIfDue(nowMs)
  }

  /**
   * Notes which neighbours did not answer, and replaces those for which a peer is waiting.
   */
  #expirePings(nowMs: number): void {
    const overdue = [...this.#pings].filter(
      ([, { sentAtMs }]) => sentAtMs + MESH_PING_TIMEOUT_MS <= nowMs,
    )
    for (const [token] of overdue) {
      this.#pings.delete(token)
    }

    for (const [, { entry, candidate }] of overdue) {
      const wasRemoved = this.#table.get(entry.neighbour) !== entry
      if (wasRemoved) {
        continue
      }

      entry.onPingMissed()

      if (candidate === undefined) {
        continue
      }

      this.#emit({ kind: 'releaseLink', neighbour: entry.neighbour })
      this.#table.remove(entry.neighbour)
      this.#addOrWait(candidate, nowMs)
    }
  }

  #refreshIfDue(nowMs: number): void {
    if (this.#refreshAtMs > nowMs) {
      return
    }

    this.#refreshedAtMs = nowMs
    this.#emit({ kind: 'needsNeighbours', buckets: this.#table.emptyBuckets })
    this.#refreshAtMs = nowMs + MESH_REFRESH_MS
    this.#scheduleRefresh(nowMs)
  }

  /** Adds the peer. If its bucket is full, the peer waits while the oldest member is pinged. */
  #addOrWait(candidate: NewLink, nowMs: number): void {
    const { neighbour, node, roundTripMs } = candidate
    const outcome = this.#table.add(neighbour, node, roundTripMs, nowMs)
    if (outcome.kind === 'added') {
      return
    }

    // Only one new peer at a time can wait to replace a given neighbour.
    if (outcome.kind === 'bucketFull' && !this.#isPinged(outcome.oldest)) {
      this.#ping(outcome.oldest, candidate, nowMs)
    } else {
      this.#emit({ kind: 'releaseLink', neighbour })
    }
  }

  #isPinged(entry: RoutingEntry): boolean {
    return [...this.#pings.values()].some((ping) => ping.entry === entry)
  }

  #ping(entry: RoutingEntry, candidate: NewLink | undefined, nowMs: number): void {
    let token = randomU32(this.#random)
    while (this.#pings.has(token)) {
      token = (token + 1) >>> 0
    }

    this.#pings.set(token, { entry, sentAtMs: nowMs, candidate })
    this.#emit({
      kind: 'send',
      neighbour: entry.neighbour,
      bytes: encodeMesh({ kind: 'ping', token }),
    })
  }

  /** Schedules the next request for links, no sooner than MESH_REFRESH_MS after the last one. */
  #scheduleRefresh(nowMs: number): void {
    const needsMoreLinks =
      this.#table.size < MESH_NEAREST_WANTED || this.#table.emptyBuckets.length > 0
    const isScheduled = this.#refreshAtMs !== NEVER

    if (!needsMoreLinks) {
      this.#refreshAtMs = NEVER
    } else if (!isScheduled) {
      this.#refreshAtMs = Math.max(nowMs, this.#refreshedAtMs + MESH_REFRESH_MS)
    }
  }
}
