// Combines frames for one member into one WebSocket message. A message costs the object the same time whatever its length.
//
// Frames of one event always share a message. Frames of several events share one while the room is busy: a timer of 0 ms fires after all
// waiting events. In a quiet room such a timer costs as much as a message and saves none. So the batcher tries a timer when events come
// close together, and goes on while timers save more messages than they cost.

import { UNREAD_BYTES_CEILING, UNREAD_BYTES_MAX } from '../../protocol/core/room/server/limits.ts'
import { messagesOf } from '../../protocol/core/wire/batch.ts'
import { BATCH_FRAMES_MAX } from '../../protocol/core/wire/limits.ts'
import type { Connection, Connections } from './connections.ts'
import { sendTo } from './websocket.ts'

/** Events closer than this may have others waiting behind them. With a few events a second, no frame waits. */
const NEAR_MS = 2
/** The room is quiet after this long without an event. */
const QUIET_AFTER_MS = 10
/** Messages that a timer must save to be worth its cost. */
const SAVED_MIN = 2
/** After a timer that saved too little, twice as many near events must come before the next one, up to this number. */
const NEAR_EVENTS_MAX = 64
/** Frames wait no longer than this, even if more events are waiting. Under full load a timer takes half of it. */
const WAIT_MS_MAX = 100

export class FrameBatcher {
  readonly #connections: Connections
  readonly #overflowing: (connection: Connection) => void
  #waiting: Connection[] = []
  /** The number of the current event. */
  #turn = 0
  #turnMs = 0
  /** True while frames of several events share messages. */
  #gathering = false
  #timerSet = false
  #waitingSinceMs = 0
  /** Messages saved by the timer, compared to sending after each event. */
  #saved = 0
  /** Near events that must come before the next timer. */
  #nearEvents = 1
  #nearUntilTry = 1
  #packedFrames: readonly Uint8Array[] = []
  #packedMessages: readonly Uint8Array[] = []

  constructor(connections: Connections, overflowing: (connection: Connection) => void) {
    this.#connections = connections
    this.#overflowing = overflowing
  }

  /** Call this at the start of each event. */
  begin(nowMs: number): void {
    const sinceMs = nowMs - this.#turnMs
    this.#turn++
    this.#turnMs = nowMs
    if (this.#gathering) {
      if (sinceMs > QUIET_AFTER_MS && this.#waiting.length === 0) this.#gathering = false
    } else if (sinceMs <= NEAR_MS) {
      this.#nearUntilTry--
      this.#gathering = this.#nearUntilTry <= 0
    }
  }

  send(connection: Connection, frame: Uint8Array): void {
    connection.unreadBytes += frame.length
    this.#wait(connection)
    if (connection.turn !== this.#turn) {
      connection.turn = this.#turn
      this.#saved++
    }
    connection.queue.push(frame)
    // A full message gains nothing by waiting longer.
    if (connection.queue.length === BATCH_FRAMES_MAX) this.#flush(connection)
    if (connection.unreadBytes > UNREAD_BYTES_CEILING) this.#overflowing(connection)
  }

  /** Sends to all but one. Returns how many members were skipped, because they have too many unread bytes. */
  sendAll(except: Connection | undefined, frame: Uint8Array, lossy: boolean): number {
    let passedOver = 0
    for (const connection of this.#connections.every().values()) {
      if (connection === except) continue
      if (lossy && connection.unreadBytes + frame.length > UNREAD_BYTES_MAX) passedOver++
      else this.send(connection, frame)
    }
    return passedOver
  }

  /** Saves the member's record together with the next message: once for all changes until then. */
  save(connection: Connection): void {
    this.#wait(connection)
    connection.stale = true
  }

  /** Call this at the end of each event. */
  end(): void {
    if (this.#waiting.length === 0) return
    if (!this.#gathering || this.#turnMs - this.#waitingSinceMs > WAIT_MS_MAX) {
      this.#flushAll()
    } else if (!this.#timerSet) {
      this.#timerSet = true
      setTimeout(() => this.#gathered(), 0)
    }
  }

  /** Sends what waits for the member. Call this before its socket is replaced or closed. */
  finish(connection: Connection): void {
    if (connection.queue.length > 0) this.#flush(connection)
    connection.stale = false
  }

  #wait(connection: Connection): void {
    if (connection.queue.length > 0 || connection.stale) return
    if (this.#waiting.length === 0) {
      this.#waitingSinceMs = this.#turnMs
      this.#saved = 0
    }
    this.#waiting.push(connection)
  }

  #gathered(): void {
    this.#timerSet = false
    this.#flushAll()
    this.#gathering = this.#saved >= SAVED_MIN
    this.#nearEvents = this.#gathering ? 1 : Math.min(this.#nearEvents * 2, NEAR_EVENTS_MAX)
    this.#nearUntilTry = this.#nearEvents
  }

  #flushAll(): void {
    const waiting = this.#waiting
    this.#waiting = []
    for (const connection of waiting) {
      if (connection.queue.length > 0) this.#flush(connection)
      if (connection.stale) this.#connections.save(connection)
    }
    this.#packedFrames = []
    this.#packedMessages = []
  }

  #flush(connection: Connection): void {
    // Fast path: most members are sent one frame, which needs no new queue.
    if (connection.queue.length === 1) {
      sendTo(connection.socket, connection.queue.pop() as Uint8Array)
      this.#saved--
      return
    }
    const frames = connection.queue
    connection.queue = []
    const messages = this.#packed(frames)
    for (const message of messages) sendTo(connection.socket, message)
    this.#saved -= messages.length
  }

  /** Most members receive the same broadcasts, so they are packed once. */
  #packed(frames: readonly Uint8Array[]): readonly Uint8Array[] {
    const before = this.#packedFrames
    if (frames.length !== before.length || frames.some((frame, i) => frame !== before[i])) {
      this.#packedFrames = frames
      this.#packedMessages = messagesOf(frames)
    }
    return this.#packedMessages
  }
}
