// Keeps track of the rooms that the application joins before its client exists. Each gets an
// `EarlyJoin`, a socket that opens while the rest of the client is still downloading.
//
// A join needs an `Edge`, which exists only once the client's identity has been loaded. Rooms that
// are added before then wait until `start` provides it.

import { EarlyJoin } from './early-join.ts'
import type { Edge } from './edge.ts'

export class EarlyJoins {
  /** Every room that was added. Its value is undefined until its join has begun. */
  readonly #joinByRoom = new Map<string, EarlyJoin | undefined>()
  readonly #onJoin: (edge: Edge) => void
  #edge: Edge | undefined
  #isAccepting = true

  /** `onJoin` is called whenever a join begins. */
  constructor(onJoin: (edge: Edge) => void) {
    this.#onJoin = onJoin
  }

  /** Begins to join the room, or leaves it waiting for `start`. A join never begins twice. */
  add(room: string): void {
    if (!this.#isAccepting || this.#joinByRoom.get(room) !== undefined) {
      return
    }

    const edge = this.#edge
    if (edge === undefined) {
      this.#joinByRoom.set(room, undefined)
    } else {
      this.#joinByRoom.set(room, new EarlyJoin(edge, room))
      this.#onJoin(edge)
    }
  }

  /** Begins the joins of the rooms that have been waiting for the edge. */
  start(edge: Edge): void {
    this.#edge = edge
    for (const room of this.#joinByRoom.keys()) {
      this.add(room)
    }
  }

  /**
   * Called before the client is created. The client opens its own sockets from then on. If we
   * opened a second socket to the same room, the edge could close the client's in favour of ours.
   */
  stopAccepting(): void {
    this.#isAccepting = false
  }

  /** The caller becomes responsible for adopting or abandoning the join. */
  take(room: string): EarlyJoin | undefined {
    const join = this.#joinByRoom.get(room)
    this.#joinByRoom.delete(room)
    return join
  }

  /**
   * Gives up joining the room. A join that has started stays in the map, because its request may
   * still reach the room, and a later connection to that room has to expect that.
   */
  cancel(room: string): void {
    const join = this.#joinByRoom.get(room)
    if (join === undefined) {
      this.#joinByRoom.delete(room)
    } else {
      join.abandon()
    }
  }
}
