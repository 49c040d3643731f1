// The table in which the y-websocket object keeps its clients' *awareness*: their short-lived
// state, such as a name and a cursor. Each state has a *clock*, which counts its changes. A socket
// can speak for several clients, such as a browser's tabs.
//
// When a socket closes, we must know which clients have left, but clients also echo each other's
// states. A state therefore belongs to the socket that first sent its newest clock value. Clocks
// survive hibernation, but states do not.

import type { AwarenessEntry } from './frames.ts'
import { AWARENESS_SOCKET_CLIENTS_MAX } from './limits.ts'

/** The same timeout as in y-protocols. Clients renew their state after half of this time. */
const AWARENESS_TIMEOUT_MS = 30_000

export interface AwarenessClock {
  readonly client: number
  readonly clock: number
}

interface ClientRecord<Socket> extends AwarenessClock {
  readonly socket: Socket
  /** Absent after hibernation, until the socket sends the state again. */
  readonly received?: { readonly state: string; readonly atMs: number }
}

export class AwarenessTable<Socket> {
  readonly #clients = new Map<number, ClientRecord<Socket>>()

  /**
   * Restores the clocks that were saved with a socket before hibernation. If two sockets have saved
   * the same client, the one with the newer clock owns it.
   */
  restore(socket: Socket, clocks: readonly AwarenessClock[]): void {
    for (const { client, clock } of clocks) {
      const record = this.#clients.get(client)
      if (record === undefined || clock > record.clock) {
        this.#clients.set(client, { client, clock, socket })
      }
    }
  }

  listClocks(socket: Socket): readonly AwarenessClock[] {
    return [...this.#clients.values()]
      .filter((record) => record.socket === socket)
      .map(({ client, clock }) => ({ client, clock }))
  }

  /** Applies the entries that a socket has sent, and returns the ones that changed the table. */
  receive(
    socket: Socket,
    entries: readonly AwarenessEntry[],
    nowMs: number,
  ): readonly AwarenessEntry[] {
    const changed: AwarenessEntry[] = []
    for (const entry of entries) {
      if (this.#apply(socket, entry, nowMs)) {
        changed.push(entry)
      }
    }

    return changed
  }

  /** Returns true if the entry changed the table. */
  #apply(socket: Socket, { client, clock, state }: AwarenessEntry, nowMs: number): boolean {
    const record = this.#clients.get(client)
    if (record !== undefined && clock < record.clock) {
      return false
    }

    const isOwner = record?.socket === socket

    // A null state means that the client has left, which only its own socket may say.
    if (state === null) {
      return isOwner && this.#clients.delete(client)
    }

    // The same clock again is an echo, unless the owner resends a state that hibernation has lost.
    const restoresState = isOwner && record?.received === undefined
    if (clock === record?.clock && !restoresState) {
      return false
    }

    if (!isOwner && this.listClocks(socket).length >= AWARENESS_SOCKET_CLIENTS_MAX) {
      return false
    }

    this.#clients.set(client, { client, clock, socket, received: { state, atMs: nowMs } })
    return true
  }

  /**
   * Removes the socket's states, and returns the entries that notify the other clients of the
   * removal.
   */
  leave(socket: Socket): readonly AwarenessEntry[] {
    const clocks = this.listClocks(socket)
    for (const { client } of clocks) {
      this.#clients.delete(client)
    }

    return clocks.map((clock) => ({ ...clock, state: null }))
  }

  /** Returns the states that have not timed out. */
  current(nowMs: number): readonly AwarenessEntry[] {
    const entries: AwarenessEntry[] = []
    for (const { client, clock, received } of this.#clients.values()) {
      if (received !== undefined && nowMs - received.atMs < AWARENESS_TIMEOUT_MS) {
        entries.push({ client, clock, state: received.state })
      }
    }

    return entries
  }

  /** Returns the sockets whose states were lost in hibernation. */
  socketsToQuery(): ReadonlySet<Socket> {
    const lost = [...this.#clients.values()].filter((record) => record.received === undefined)
    return new Set(lost.map((record) => record.socket))
  }
}
