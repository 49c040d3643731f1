// Paces the broadcasts of a large room, where sending one message to every member (a *round*)
// occupies the object for milliseconds. Each round is followed by a pause. The broadcasts that
// arrive during the pause are held back, and go out together in the next round.

/** Smaller rooms are not paced. */
const PACED_MEMBERS_MIN = 64
/**
 * The pause after each round, for each member. A message takes about 13 µs, so the rounds use at
 * most an eighth of the object's time. In a room of 1,000, a frame waits for up to 100 ms.
 */
const PAUSE_MS_PER_MEMBER = 0.1

export class BroadcastPacer {
  readonly #sendHeldFrames: () => void
  #pausedUntilMs = 0
  #isRoundScheduled = false

  constructor(sendHeldFrames: () => void) {
    this.#sendHeldFrames = sendHeldFrames
  }

  /**
   * Assigns a broadcast to a round. With `now`, the caller sends it as usual. With `later`, the
   * caller holds it back until `sendHeldFrames` is called.
   */
  scheduleBroadcast(members: number, nowMs: number): 'now' | 'later' {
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
    this.#sendHeldFrames()
  }
}
