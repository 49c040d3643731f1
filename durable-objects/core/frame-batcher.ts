// Combines the frames for a room's member into one WebSocket message, because sending a message
// costs about the same whatever its length. For each *event*, such as a join or an incoming
// message, signaling-room.ts calls `begin`, queues frames with `send` or `sendAll`, and calls
// `end`.
//
// Frames from the same event are always batched. In a busy room, frames from several events are
// batched too, by flushing from a timer. flush-policy.ts decides when that is worthwhile.
//
// In a large room, sending one message to everyone (a *round*) occupies the object for
// milliseconds. Frames for everyone are therefore held back for a moment after each round, and go
// out together in the next one. A frame for a single member is never held back, and takes that
// member's held frames with it.

import { UNREAD_BYTES_CEILING, UNREAD_BYTES_MAX } from '../../protocol/core/room/server/limits.ts'
import type { ConnectedMember } from '../../protocol/core/room/server/member.ts'
import { BATCH_FRAMES_MAX, packMessages } from '../../protocol/core/wire/batch.ts'
import type { Connection, Connections } from './connections.ts'
import { FlushPolicy } from './flush-policy.ts'
import { sendTo } from './websocket.ts'

/**
 * Maximum delay of a frame, even if more events are queued. Under full load, the timer fires after
 * about half this time.
 */
const WAIT_MS_MAX = 100
/** From this size on, a room paces the frames that go to everyone. */
const PACED_MEMBERS_MIN = 64
/**
 * The pause after each round, for each member. A message takes about 13 µs, so the rounds use at
 * most an eighth of the object's time. In a room of 1,000, a frame waits for up to 100 ms.
 */
const PAUSE_MS_PER_MEMBER = 0.1

interface SendAllOptions {
  readonly isLossy?: boolean
  readonly only?: ((member: ConnectedMember) => boolean) | undefined
}

export class FrameBatcher {
  readonly #connections: Connections
  readonly #onOverflow: (connection: Connection) => void
  /** The connections that the next flush includes. */
  #waiting: Connection[] = []
  #waitingSinceMs = 0
  /** A counter that identifies the current event, and the time at which that event began. */
  #eventNumber = 0
  #eventAtMs = 0

  // Batching across events.
  readonly #policy = new FlushPolicy()
  #isTimerSet = false
  /** Number of messages that the current timer has saved, compared to flushing after each event. */
  #messagesSaved = 0

  // Pacing the frames that go to everyone in a large room.
  #pausedUntilMs = 0
  #isRoundScheduled = false

  // The frames that were packed last, and the resulting messages.
  #packedFrames: readonly Uint8Array[] = []
  #packedMessages: readonly Uint8Array[] = []

  /** `onOverflow` is called when a member has so many unread bytes that it must be disconnected. */
  constructor(connections: Connections, onOverflow: (connection: Connection) => void) {
    this.#connections = connections
    this.#onOverflow = onOverflow
  }

  /** Call this at the start of each event. */
  begin(nowMs: number): void {
    const sinceLastEventMs = nowMs - this.#eventAtMs
    this.#eventNumber++
    this.#eventAtMs = nowMs

    this.#policy.onEvent(sinceLastEventMs, this.#waiting.length > 0)
  }

  send(connection: Connection, frame: Uint8Array): void {
    this.#includeInNextFlush(connection)

    // To learn whether the timer pays off, we count the messages that flushing after each event
    // would have sent, which is one per member and event. `#flush` subtracts those really sent.
    if (connection.lastEventNumber !== this.#eventNumber) {
      connection.lastEventNumber = this.#eventNumber
      this.#messagesSaved++
    }

    this.#enqueue(connection, frame)
  }

  /**
   * Sends a frame to every member but `except`, or to those that `only` selects. A lossy frame
   * skips the members that have too many unread bytes. Returns how many it skipped.
   */
  sendAll(
    except: Connection | undefined,
    frame: Uint8Array,
    { isLossy = false, only }: SendAllOptions = {},
  ): number {
    const connections = this.#connections.bySocket
    const isHeld = connections.size >= PACED_MEMBERS_MIN && this.#holdForNextRound(connections.size)

    let skipped = 0
    for (const connection of connections.values()) {
      if (connection === except || only?.(connection.member) === false) {
        continue
      }

      if (isLossy && connection.unreadBytes + frame.length > UNREAD_BYTES_MAX) {
        skipped++
      } else if (isHeld) {
        // The frame is queued without a flush, so it waits for the next round.
        this.#enqueue(connection, frame)
      } else {
        this.send(connection, frame)
      }
    }

    return skipped
  }

  /** Called when a member reports that it has read this many more bytes. */
  acknowledge(connection: Connection, bytes: number): void {
    connection.unreadBytes = Math.max(0, connection.unreadBytes - bytes)
  }

  /**
   * Marks the member's record to be saved at the next flush, so that several changes cost one
   * write.
   */
  scheduleSave(connection: Connection): void {
    this.#includeInNextFlush(connection)
    connection.needsSaving = true
  }

  /**
   * Flushes the queued frames, or schedules a flush if the room is busy. Call this at the end of
   * each event.
   */
  end(): void {
    if (this.#waiting.length === 0) {
      return
    }

    const isOverdue = this.#eventAtMs - this.#waitingSinceMs > WAIT_MS_MAX
    if (!this.#policy.usesTimer || isOverdue) {
      this.#flushAll()
    } else if (!this.#isTimerSet) {
      this.#isTimerSet = true
      setTimeout(() => this.#onTimer(), 0)
    }
  }

  /** Flushes the member's queued frames. Call this before its socket is replaced or closed. */
  flushBeforeClose(connection: Connection): void {
    if (connection.queue.length > 0) {
      this.#flush(connection)
    }

    connection.needsSaving = false
  }

  // ---- pacing the frames that go to everyone

  /**
   * Decides whether a frame for everyone must wait. During the pause after a round, this schedules
   * the next round and returns true. If the pause is over, it starts a new pause and returns false,
   * and the caller sends the frame as usual.
   */
  #holdForNextRound(members: number): boolean {
    const pauseMs = members * PAUSE_MS_PER_MEMBER
    if (this.#isRoundScheduled) {
      return true
    }

    if (this.#eventAtMs >= this.#pausedUntilMs) {
      this.#pausedUntilMs = this.#eventAtMs + pauseMs
      return false
    }

    this.#isRoundScheduled = true
    const delayMs = Math.min(pauseMs, this.#pausedUntilMs - this.#eventAtMs)
    setTimeout(() => this.#sendRound(pauseMs), delayMs)

    return true
  }

  #sendRound(pauseMs: number): void {
    this.#isRoundScheduled = false
    this.#pausedUntilMs = Date.now() + pauseMs

    for (const connection of this.#connections.bySocket.values()) {
      if (connection.queue.length > 0) {
        this.#includeInNextFlush(connection)
      }
    }

    this.#flushAll()
  }

  // ---- queueing and flushing

  #enqueue(connection: Connection, frame: Uint8Array): void {
    connection.unreadBytes += frame.length
    connection.queue.push(frame)

    // The batch is full, so there is no benefit in waiting longer.
    if (connection.queue.length === BATCH_FRAMES_MAX) {
      this.#flush(connection)
    }

    if (connection.unreadBytes > UNREAD_BYTES_CEILING) {
      this.#onOverflow(connection)
    }
  }

  #includeInNextFlush(connection: Connection): void {
    if (connection.isInNextFlush) {
      return
    }

    connection.isInNextFlush = true

    if (this.#waiting.length === 0) {
      this.#waitingSinceMs = this.#eventAtMs
      this.#messagesSaved = 0
    }

    this.#waiting.push(connection)
  }

  #onTimer(): void {
    this.#isTimerSet = false
    this.#flushAll()
    this.#policy.onTimerFired(this.#messagesSaved)
  }

  #flushAll(): void {
    const waiting = this.#waiting
    this.#waiting = []

    for (const connection of waiting) {
      connection.isInNextFlush = false

      if (connection.queue.length > 0) {
        this.#flush(connection)
      }

      if (connection.needsSaving) {
        connection.needsSaving = false
        this.#connections.save(connection)
      }
    }

    this.#packedFrames = []
    this.#packedMessages = []
  }

  #flush(connection: Connection): void {
    // Fast path: most members are sent one frame, which needs no new queue.
    if (connection.queue.length === 1) {
      sendTo(connection.socket, connection.queue.pop() as Uint8Array)
      this.#messagesSaved--
      return
    }

    const frames = connection.queue
    connection.queue = []

    const messages = this.#pack(frames)
    for (const message of messages) {
      sendTo(connection.socket, message)
    }

    this.#messagesSaved -= messages.length
  }

  /** Most members receive the same broadcast frames, so those frames are packed only once. */
  #pack(frames: readonly Uint8Array[]): readonly Uint8Array[] {
    const previous = this.#packedFrames
    const isSame =
      frames.length === previous.length && frames.every((frame, i) => frame === previous[i])
    if (!isSame) {
      this.#packedFrames = frames
      this.#packedMessages = packMessages(frames)
    }

    return this.#packedMessages
  }
}
