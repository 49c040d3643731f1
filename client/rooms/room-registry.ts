// Keeps track of the rooms that a client is in. A room passes through three stages:
//
// 1. It is current from the start of its join, and can be found by its name.
// 2. It is *leaving* while its last messages are delivered. Its name is free for another join.
// 3. It has *ended* when its socket has closed for good, and we forget it.
//
// A room can also end without leaving first, for example if the edge refuses it.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { LATE_ATTEMPT_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import { nowMs } from '../core/base/clock.ts'
import type { ActiveRoom } from './active-room.ts'
import type { RoomView } from './room-view.ts'

export class RoomRegistry {
  /** Every room that has not ended. An `ActiveRoom` adds itself when it is constructed. */
  readonly all = new Set<ActiveRoom>()
  /** The current rooms, except for those that a feature has joined for its exclusive use. */
  readonly byName = new Map<string, ActiveRoom>()
  /** For each current room that the application has joined, what the application sees of it. */
  readonly views = new Map<string, RoomView>()
  /** The rooms that we are leaving, each with the promise that its last messages are delivered. */
  readonly #leaving = new Map<ActiveRoom, Promise<void>>()
  readonly #onRemoved: () => void
  #lastRemovedAtMs = Number.NEGATIVE_INFINITY

  /** `onRemoved` is called when a room has been removed from `byName`. */
  constructor(onRemoved: () => void) {
    this.#onRemoved = onRemoved
  }

  /** Lists a new room under its name. It replaces any room of that name that we are leaving. */
  setCurrent(room: ActiveRoom): void {
    for (const earlier of this.#leaving.keys()) {
      if (earlier.name === room.name) {
        earlier.markReplaced()
      }
    }

    this.byName.set(room.name, room)

    // If we have recently left a room, a delayed connection attempt for it may still reach the
    // edge, which would then close the new socket as superseded. Tell the connection to expect
    // that.
    if (nowMs() < this.#lastRemovedAtMs + LATE_ATTEMPT_MS) {
      room.connection.dispatch({ kind: 'socketAbandoned' })
    }
  }

  /**
   * `room.leave()` calls this at once. `delivered` resolves when its last messages have arrived.
   */
  markLeaving(room: ActiveRoom, delivered: Promise<void>): void {
    this.#leaving.set(room, delivered)
    void delivered.then(() => this.#leaving.delete(room))
    this.#freeName(room)
  }

  markEnded(room: ActiveRoom): void {
    this.all.delete(room)
    this.#freeName(room)
  }

  #freeName(room: ActiveRoom): void {
    if (this.byName.get(room.name) !== room) {
      // This instance was never listed under its name, or a later join has taken its place.
      return
    }

    this.#lastRemovedAtMs = nowMs()
    this.byName.delete(room.name)
    this.views.delete(room.name)
    this.#onRemoved()
  }

  /**
   * Leaves all rooms, and resolves when their last messages have been delivered. They stop
   * receiving at once, but keep their sockets open for up to a second, until `sending` has settled.
   */
  leaveAll(sending: Promise<void> | undefined, error: WaypostError | undefined): Promise<unknown> {
    for (const view of this.views.values()) {
      void view.close(sending, error)
    }

    for (const room of this.all) {
      void room.leave(sending)
    }

    return Promise.all([sending, ...this.#leaving.values()])
  }
}
