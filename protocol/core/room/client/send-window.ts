// Limits the number of messages that are on their way to the room.
//
// The send queue paces messages as they leave, but the room counts them as they arrive. On a slow
// uplink, small messages pile up behind large ones and then arrive all at once, which looks like
// flooding. The pile is mostly in buffers that a page cannot see, so we measure it with pings: a
// pong confirms that everything before its ping has arrived. While the window is full, frames wait
// in the send queue, which later packs them into a few batches.
//
// This relies on the platform answering every ping on an open socket. A lost pong would keep the
// window closed for as long as the socket lives.

/**
 * The most messages that may be unconfirmed. This is below the number of refusals that the room
 * tolerates (`REFUSAL_RATE.burst`), so the socket stays open even if it refuses a whole window.
 */
export const WINDOW_MESSAGES = 200
/**
 * A client that is leaving cannot wait for a pong, so it may send this many further messages. The
 * sum is still below `REFUSAL_RATE.burst`.
 */
export const FINAL_MESSAGES = 40

export class SendWindow {
  /** The messages that we have sent and that no pong has confirmed. */
  #unconfirmedCount = 0
  /**
   * The number of messages that the next pong confirms. Pongs all look alike, so only one ping may
   * be unanswered at a time.
   */
  #confirmedByNextPong: number | undefined

  /** The number of messages that may be sent now. */
  get available(): number {
    return WINDOW_MESSAGES - this.#unconfirmedCount
  }

  get awaitsPong(): boolean {
    return this.#confirmedByNextPong !== undefined
  }

  /**
   * We ping when the window is half full, so that on a healthy connection the pong arrives before
   * the sender has to wait.
   */
  get needsPing(): boolean {
    return !this.awaitsPong && this.#unconfirmedCount >= WINDOW_MESSAGES / 2
  }

  onSent(): void {
    this.#unconfirmedCount++
  }

  onPinged(): void {
    this.#confirmedByNextPong = this.#unconfirmedCount
  }

  onPong(): void {
    this.#unconfirmedCount -= this.#confirmedByNextPong ?? 0
    this.#confirmedByNextPong = undefined
  }
}
