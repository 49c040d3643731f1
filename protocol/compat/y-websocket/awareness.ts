// The awareness states of a room. Clients also echo the states of other clients, so each state is
// attributed to the socket that first sent its newest clock value. Clocks survive hibernation, but
// states do not.

import type { AwarenessEntry } from './frames.ts'
import { AWARENESS_SOCKET_CLIENTS_MAX } from './limits.ts'

/** The same timeout as in y-protocols. Clients renew their state after half of this time. */
const AWARENESS_TIMEOUT_MS = 30_000

export interface AwarenessClock {
  readonly client: number
  readonly clock: number
}

interface Row<Socket> extends AwarenessClock {
  readonly socket: Socket
  readonly received?: { readonly state: string; readonly atMs: number }
}

export class AwarenessTable<Socket> {
  readonly #rows = new Map<number, Row<Socket>>()

  restore(socket: Socket, clocks: readonly AwarenessClock[]): void {
    for (const { client, clock } of clocks) {
      if (clock > (this.#rows.get(client)?.clock ?? -1)) {
        this.#rows.set(client, { client, clock, socket })
      }
    }
  }

  clocksOf(socket: Socket): readonly AwarenessClock[] {
    return [...this.#rows.values()]
      .filter((row) => row.socket === socket)
      .map(({ client, clock }) => ({ client, clock }))
  }

  /** Returns the entries that changed the table. */
  receive(
    socket: Socket,
    entries: readonly AwarenessEntry[],
    nowMs: number,
  ): readonly AwarenessEntry[] {
    return entries.filter(({ client, clock, state }) => {
      const row = this.#rows.get(client)
      const isOwner = row?.socket === socket

      if (row !== undefined && clock < row.clock) {
        return false
      }

      if (state === null) {
        return isOwner && this.#rows.delete(client)
      }

      if (clock === row?.clock && (!isOwner || row.received !== undefined)) {
        return false
      }

      if (!isOwner && this.clocksOf(socket).length >= AWARENESS_SOCKET_CLIENTS_MAX) {
        return false
      }

      this.#rows.set(client, { client, clock, socket, received: { state, atMs: nowMs } })
      return true
    })
  }

  /**
   * Removes the socket's states, and returns the entries that notify the other clients of the
   * removal.
   */
  leave(socket: Socket): readonly AwarenessEntry[] {
    const clocks = this.clocksOf(socket)
    for (const { client } of clocks) {
      this.#rows.delete(client)
    }

    return clocks.map((clock) => ({ ...clock, state: null }))
  }

  current(nowMs: number): readonly AwarenessEntry[] {
    return [...this.#rows.values()].flatMap(({ client, clock, received }) =>
      received !== undefined && nowMs - received.atMs < AWARENESS_TIMEOUT_MS
        ? [{ client, clock, state: received.state }]
        : [],
    )
  }

  /** Returns the sockets whose states were lost in hibernation. */
  socketsToQuery(): ReadonlySet<Socket> {
    return new Set(
      [...this.#rows.values()].filter((row) => row.received === undefined).map((row) => row.socket),
    )
  }
}
