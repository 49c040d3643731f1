// What we know about the peer's instance number, which is in each of its messages. A new number
// means that the peer has restarted, and has lost its streams.

/** In place of the receiver's number, this addresses whichever instance gets the message. */
export const ANY_INSTANCE = 0

export class PeerInstance {
  /** The number in the peer's latest message, or `ANY_INSTANCE` if it has sent none. */
  #lastHeard = ANY_INSTANCE
  /** True if we have heard from the peer since we last abandoned all streams. */
  #isConfirmed = false

  get lastHeard(): number {
    return this.#lastHeard
  }

  /** The number to which we address our messages. */
  get address(): number {
    return this.#isConfirmed ? this.#lastHeard : ANY_INSTANCE
  }

  /**
   * Records the number in a message from the peer. The result is `restarted` if we have been
   * addressing another instance, and `new` if we have been addressing none in particular.
   */
  onHeard(instance: number): 'same' | 'new' | 'restarted' {
    const isSame = instance === this.#lastHeard
    const wasConfirmed = this.#isConfirmed
    this.#lastHeard = instance
    this.#isConfirmed = true

    if (isSame) {
      return 'same'
    }

    return wasConfirmed ? 'restarted' : 'new'
  }

  /** Called when we abandon all streams. The peer may restart before we hear from it again. */
  doubt(): void {
    this.#isConfirmed = false
  }
}
