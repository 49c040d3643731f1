// Combines the frames for a room's member into one WebSocket message, because sending a message
// costs about the same whatever its length. For each event, such as a join or an incoming message,
// signaling-room.ts calls `begin`, queues frames with `send` or `broadcast`, and calls `end`.
// Changes to a member's saved record are batched in the same way.
//
// A quiet room flushes at the end of each event. A busy one flushes from a timer, and so batches
// several events. `FlushPolicy` chooses between the two.
//
// In a large room, sending one message to every member (a *round*) occupies the object for
// milliseconds, so each round is followed by a pause. Frames that are broadcast during a pause are
// *held*: they are queued for each member, and go out together in the next round.

import { BATCH_FRAMES_MAX } from '../../protocol/core/wire/batch.ts'
import { UNREAD_BYTES_CEILING, UNREAD_BYTES_MAX } from '../../protocol/rooms/server/limits.ts'
import type { Connection, Connections } from './connections.ts'
import { PackCache } from './outbox.ts'

/** Maximum delay of a frame, even if so many events are queued that the timer has not fired. */
const WAIT_MS_MAX = 100

/** Smaller rooms are not paced. */
const PACED_MEMBERS_MIN = 64
/**
 * The pause after each round, for each member. A message takes about 13 µs, so the rounds use at
 * most an eighth of the object's time. In a room of 1,000, a frame waits for up to 100 ms.
 */
const PAUSE_MS_PER_MEMBER = 0.1

interface BroadcastOptions {
  readonly except?: Connection | undefined
  /** A lossy frame skips the members that have too many unread bytes. */
  readonly isLossy?: boolean
}

export class FrameBatcher {
  readonly #connections: Connections
  readonly #onOverflow: (connection: Connection) => void
  readonly #policy = new FlushPolicy()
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
  #pausedUntilMs = 0
  #isRoundScheduled = false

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
    const timing = this.#scheduleBroadcast(connections.size, this.#eventAtMs)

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

  /**
   * Assigns a broadcast to a round. With `now`, it is sent as usual. With `later`, it is held until
   * `#runRound`.
   */
  #scheduleBroadcast(members: number, nowMs: number): 'now' | 'later' {
    if (members < PACED_MEMBERS_MIN) {
      return 'now'
    }

    if (this.#isRoundScheduled) {
      return 'later'
    }

    const pauseMs = members * PAUSE_MS_PER_MEMBER
    const remainingMs = this.#pausedUntilMs - nowMs
    if (remainingMs <= 0) {
      this.#pausedUntilMs = nowMs + pauseMs
      return 'now'
    }

    // The wait never exceeds one pause, even if the room has shrunk or the clock has gone back.
    this.#isRoundScheduled = true
    setTimeout(() => this.#runRound(pauseMs), Math.min(remainingMs, pauseMs))
    return 'later'
  }

  #runRound(pauseMs: number): void {
    this.#isRoundScheduled = false
    this.#pausedUntilMs = Date.now() + pauseMs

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

// ---- when to flush ------------------------------------------------------------------------------

/**
 * Events that arrive within this interval of each other suggest that more events are queued. A room
 * with only a few events per second therefore never delays a frame.
 */
const CLOSELY_SPACED_MS = 2
/** The room counts as quiet after this long without an event. */
const QUIET_AFTER_MS = 10
/** Minimum number of messages that a timer must save to be worth its cost. */
const MESSAGES_SAVED_MIN = 2
/**
 * When a timer saves too few messages, we wait for twice as many closely spaced events before
 * trying the next timer. This is the maximum number of events to wait for.
 */
const BACKOFF_EVENTS_MAX = 64

/**
 * Decides whether frames are sent at the end of each event, or from a 0 ms timer, which fires after
 * all queued events.
 *
 * In a busy room the timer saves many messages, because the frames of several events go out
 * together. In a quiet room it costs as much as a message and saves nothing. We therefore start
 * using the timer when events arrive close together, and continue for as long as it pays off.
 */
class FlushPolicy {
  #usesTimer = false
  /** How many closely spaced events must arrive before we try a timer again. */
  #backoffEvents = 1
  /** How many of those events are still missing. */
  #eventsUntilNextTimer = 1
  readonly #recipientsOfEvent = new Set<object>()
  /**
   * What the current batch would have cost without the timer: a message per event and recipient.
   */
  #messagesWithoutTimer = 0
  #messagesSent = 0

  /** True while flushes should wait for the timer. */
  get usesTimer(): boolean {
    return this.#usesTimer
  }

  /** Enough closely spaced events start the timer, and a pause with nothing to send stops it. */
  onEvent(sinceLastEventMs: number, hasUnsentFrames: boolean): void {
    this.#recipientsOfEvent.clear()

    if (this.#usesTimer) {
      const isQuiet = sinceLastEventMs > QUIET_AFTER_MS && !hasUnsentFrames
      this.#usesTimer = !isQuiet
    } else if (sinceLastEventMs <= CLOSELY_SPACED_MS) {
      this.#eventsUntilNextTimer--
      this.#usesTimer = this.#eventsUntilNextTimer <= 0
    }
  }

  /** Called when something starts to wait for a flush, and nothing else was waiting. */
  onBatchStarted(): void {
    this.#messagesWithoutTimer = 0
    this.#messagesSent = 0
  }

  onFrameQueued(recipient: object): void {
    if (!this.#recipientsOfEvent.has(recipient)) {
      this.#recipientsOfEvent.add(recipient)
      this.#messagesWithoutTimer++
    }
  }

  onMessagesSent(count: number): void {
    this.#messagesSent += count
  }

  /** Keeps using the timer if it was worth its cost this time, and backs off if it was not. */
  onTimerFired(): void {
    const messagesSaved = this.#messagesWithoutTimer - this.#messagesSent
    const hasPaidOff = messagesSaved >= MESSAGES_SAVED_MIN

    this.#usesTimer = hasPaidOff
    this.#backoffEvents = hasPaidOff ? 1 : Math.min(this.#backoffEvents * 2, BACKOFF_EVENTS_MAX)
    this.#eventsUntilNextTimer = this.#backoffEvents
  }
}
