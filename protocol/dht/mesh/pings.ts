// Pings that wait for an answer. A node pings neighbours that left a request unanswered. It also pings the quietest neighbour of a full
// bucket when a new one could replace it.

import type { NodeId } from './distance.ts'
import { MESH_PONG_MS } from './limits.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Neighbour } from './types.ts'

export interface Newcomer {
  readonly neighbour: Neighbour
  readonly node: NodeId
  readonly roundTripMs: number | undefined
}

interface Ping {
  readonly entry: RoutingEntry
  readonly sentAtMs: number
  readonly newcomer: Newcomer | undefined
}

export class Pings {
  readonly #pings = new Map<number, Ping>()

  get wakeAtMs(): number | undefined {
    // The map keeps the order of sending, so the first ping is the first to time out.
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

  /** Removes and returns the pings to a neighbour that has disconnected. It also no longer replaces another neighbour. */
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
