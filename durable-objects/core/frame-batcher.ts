// Combines the frames for a room's member into one WebSocket message, because sending a message
// costs about the same whatever its length. For each *event*, such as a join or an incoming
// message, signaling-room.ts calls `begin`, queues frames with `send` or `broadcast`, and calls
// `end`. Changes to a member's saved record are batched in the same way.
//
// A quiet room flushes at the end of each event. A busy one flushes from a timer, and so batches
// several events. `FlushPolicy` chooses between the two.
//
// A large room also pauses between broadcasts (`BroadcastPacer`). Frames that are broadcast during
// a pause are *held*: they are queued for each member, but do not cause a flush.

import { UNREAD_BYTES_CEILING, UNREAD_BYTES_MAX } from '../../protocol/core/room/server/limits.ts'
import { BATCH_FRAMES_MAX } from '../../protocol/core/wire/batch.ts'
import { BroadcastPacer } from './broadcast-pacer.ts'
import type { Connection, Connections } from './connections.ts'
import { FlushPolicy } from './flush-policy.ts'
import { PackCache } from './outbox.ts'

/** Maximum delay of a frame, even if so many events are queued that the timer has not fired. */
const WAIT_MS_MAX = 100

interface BroadcastOptions {
  readonly except?: Connection | undefined
  /** A lossy frame skips the members that have too many unread bytes. */
  readonly isLossy?: boolean
}

export class FrameBatcher {
  readonly #connections: Connections
  readonly #onOverflow: (connection: Connection) => void
  readonly #policy = new FlushPolicy()
  readonly #pacer = new BroadcastPacer(() => this.#sendHeldFrames())
  /** Lets members with the same queued frames share the work of packing them into messages. */
  readonly #packCache = new PackCache()
  /** The connections that the next flush includes. */
  readonly #waiting = new Set<Connection>()
  /** Those of them whose member's record has changed. */
  readonly #unsaved = new Set<Connection>()
  /** The connections that have passed `UNREAD_BYTES_CEILING` during this event. */
  readonly #overflowed = new Set<Connection>()
  #waitingSinceMs = 0
  #eventAtMs = 0
  #isTimerSet = false

  /** `onOverflow` is called when a member has so many unread bytes that it must be disconnected. */
  constructor(connections: Connections, onOverflow: (connection: Connection) => void) {
    this.#connections = connections
    this.#onOverflow = onOverflow
  }

  /** Call this at the start of each event. */
  begin(nowMs: number): void {
    const sinceLastEventMs = nowMs - this.#eventAtMs
    const hasUnsentFrames = this.#waiting.size > 0

    this.#policy.onEvent(sinceLastEventMs, hasUnsentFrames)
    this.#eventAtMs = nowMs
  }

  send(connection: Connection, frame: Uint8Array): void {
    this.#includeInNextFlush(connection)
    this.#policy.onFrameQueued(connection)
    this.#enqueue(connection, frame)
  }

  /** Sends a frame to all members. Returns the number of members that a lossy frame has skipped. */
  broadcast(frame: Uint8Array, options: BroadcastOptions = {}): number {
    const { except, isLossy = false } = options
    const connections = this.#connections.bySocket
    const timing = this.#pacer.scheduleBroadcast(connections.size, this.#eventAtMs)

    let skipped = 0
    for (const connection of connections.values()) {
      if (connection === except) {
        continue
      }

      if (isLossy && connection.outbox.unreadBytes + frame.length > UNREAD_BYTES_MAX) {
        skipped++
      } else if (timing === 'now') {
        this.send(connection, frame)
      } else {
        // The frame is held until the pause ends, or until another frame is sent to this member.
        this.#enqueue(connection, frame)
      }
    }

    return skipped
  }

  /** Saves the member's record at the next flush, so that several changes cost one write. */
  scheduleSave(connection: Connection): void {
    this.#includeInNextFlush(connection)
    this.#unsaved.add(connection)
  }

  /** Call this at the end of each event. It flushes, or schedules a flush if the room is busy. */
  end(): void {
    // A disconnect is announced only now, so that it cannot overtake the event's earlier frames.
    for (const connection of this.#overflowed) {
      this.#overflowed.delete(connection)
      this.#onOverflow(connection)
    }

    if (this.#waiting.size === 0) {
      return
    }

    const isOverdue = this.#eventAtMs - this.#waitingSinceMs > WAIT_MS_MAX
    if (!this.#policy.usesTimer || isOverdue) {
      this.#flushAll()
    } else if (!this.#isTimerSet) {
      // A timer without a delay runs after the events that are already queued.
      this.#isTimerSet = true
      setTimeout(() => this.#onTimer(), 0)
    }
  }

  /**
   * Call this before a socket is replaced or closed. Its record need not be saved any more, because
   * a replacement socket is accepted with the current record.
   */
  flushBeforeClose(connection: Connection): void {
    this.#flush(connection)
    this.#unsaved.delete(connection)
    this.#overflowed.delete(connection)
  }

  #enqueue(connection: Connection, frame: Uint8Array): void {
    const { outbox } = connection
    outbox.push(frame)

    // The batch is full, so there is no benefit in waiting longer.
    if (outbox.queuedFrames === BATCH_FRAMES_MAX) {
      this.#flush(connection)
    }

    if (outbox.unreadBytes > UNREAD_BYTES_CEILING) {
      this.#overflowed.add(connection)
    }
  }

  #includeInNextFlush(connection: Connection): void {
    if (this.#waiting.size === 0) {
      this.#waitingSinceMs = this.#eventAtMs
      this.#policy.onBatchStarted()
    }

    this.#waiting.add(connection)
  }

  #onTimer(): void {
    this.#isTimerSet = false
    this.#flushAll()
    this.#policy.onTimerFired()
  }

  #sendHeldFrames(): void {
    for (const connection of this.#connections.bySocket.values()) {
      if (connection.outbox.queuedFrames > 0) {
        this.#includeInNextFlush(connection)
      }
    }

    this.#flushAll()
  }

  #flushAll(): void {
    for (const connection of this.#waiting) {
      this.#flush(connection)
    }

    this.#waiting.clear()
    this.#packCache.clear()

    for (const connection of this.#unsaved) {
      this.#unsaved.delete(connection)
      this.#connections.save(connection)
    }
  }

  #flush({ outbox }: Connection): void {
    const messageCount = outbox.flush(this.#packCache)
    this.#policy.onMessagesSent(messageCount)
  }
}
