// Reserves the PeerJS id of a disconnected client, so that an attacker cannot take it after a crash
// or a forced close. The shard in server.ts calls `reserve` when a client with a random id
// connects, and `reserveBriefly` or `release` when a client leaves. There is no alarm: `findOwner`
// sweeps away the expired reservations from time to time.

import { PEERJS_RESERVED_MS } from '../../../protocol/compat/peerjs/signals.ts'

interface Reservation {
  readonly owner: string
  /** When the reservation expires. This field is absent while the owner is connected. */
  readonly untilMs?: number
}

export class Reservations {
  readonly #kv: SyncKvStorage
  readonly #isConnected: (id: string) => boolean
  #sweepAtMs = 0

  constructor(kv: SyncKvStorage, isConnected: (id: string) => boolean) {
    this.#kv = kv
    this.#isConnected = isConnected
  }

  /** Returns whom the id is reserved for, or undefined if it is free. */
  findOwner(id: string): string | undefined {
    if (Date.now() >= this.#sweepAtMs) {
      this.#sweep()
    }

    const { owner, untilMs = Infinity } = this.#kv.get<Reservation>(id) ?? {}
    return Date.now() < untilMs ? owner : undefined
  }

  /**
   * Reserves an id, without an expiry, while its client is still connected. If the object crashes,
   * it has no chance to do that when the socket is lost.
   */
  reserve(id: string, owner: string): void {
    this.#kv.put(id, { owner })
  }

  /** Reserves the id of a client that has been disconnected, so that it has time to return. */
  reserveBriefly(id: string, owner: string): void {
    this.#kv.put(id, { owner, untilMs: Date.now() + PEERJS_RESERVED_MS })
  }

  release(id: string): void {
    this.#kv.delete(id)
  }

  /**
   * Deletes expired reservations, and sets an expiry time on those whose sockets were lost in a
   * crash.
   */
  #sweep(): void {
    this.#sweepAtMs = Date.now() + PEERJS_RESERVED_MS
    for (const [id, { owner, untilMs }] of [...this.#kv.list<Reservation>()]) {
      const wasLostInCrash = untilMs === undefined && !this.#isConnected(id)
      if (wasLostInCrash) {
        this.reserveBriefly(id, owner)
      } else if (untilMs !== undefined && untilMs <= Date.now()) {
        this.release(id)
      }
    }
  }
}
