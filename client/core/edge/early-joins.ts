// Keeps track of the rooms that the application joins before its client exists. Each gets an
// `EarlyJoin`, a socket that opens while the rest of the client is still downloading.

import { EarlyJoin } from './early-join.ts'
import type { Edge } from './edge.ts'

export class EarlyJoins {
  /**
   * The value is undefined for a room that waits for `start`, because a join needs the client's
   * identity.
   */
  readonly #byRoom = new Map<string, EarlyJoin | undefined>()
  readonly #onJoin: (edge: Edge) => void
  #edge: Edge | undefined
  #isAccepting = true

  /** `onJoin` is called whenever a join begins. */
  constructor(onJoin: (edge: Edge) => void) {
    this.#onJoin = onJoin
  }

  /** Starts joining the room, or remembers it for `start` if the identity is not open yet. */
  add(room: string): void {
    if (!this.#isAccepting || this.#byRoom.get(room) !== undefined) {
      return
    }

    const edge = this.#edge
    if (edge === undefined) {
      this.#byRoom.set(room, undefined)
    } else {
      this.#byRoom.set(room, new EarlyJoin(edge, room))
      this.#onJoin(edge)
    }
  }

  /** Called when the identity is open. */
  start(edge: Edge): void {
    this.#edge = edge
    for (const room of this.#byRoom.keys()) {
      this.add(room)
    }
  }

  /**
   * Called before the client is created. The client opens its own sockets from then on, and the
   * edge could close one of those in favour of a later early socket to the same room.
   */
  stopAccepting(): void {
    this.#isAccepting = false
  }

  /** The caller becomes responsible for adopting or abandoning the join. */
  take(room: string): EarlyJoin | undefined {
    const join = this.#byRoom.get(room)
    this.#byRoom.delete(room)
    return join
  }

  /**
   * Gives up joining the room. A join that has started stays in the map, because its request may
   * still reach the room, and a later connection to that room has to expect that.
   */
  cancel(room: string): void {
    const join = this.#byRoom.get(room)
    if (join === undefined) {
      this.#byRoom.delete(room)
    } else {
      join.abandon()
    }
  }
}
