// Decides when frame-batcher.ts sends the frames that it has queued: at the end of each event, or
// from a 0 ms timer, which fires after all queued events.
//
// In a busy room the timer saves many messages, because the frames of several events go out
// together. In a quiet room it costs as much as a message and saves nothing. We therefore start
// using the timer when events arrive close together, and continue for as long as it pays off.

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

export class FlushPolicy {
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
