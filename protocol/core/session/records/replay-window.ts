// Detects replayed records on a channel that may reorder them. It remembers the highest sequence
// number so far, and has one bit for each of the numbers just below it. The bitmap is a ring, so
// sliding the window forward only has to clear the bits that the new numbers reuse.

/**
 * The size of the replay window. Relays and data channels reorder records by far fewer positions
 * than this, so a record older than the window counts as lost.
 */
export const WINDOW = 1024
const WORD_BITS = 32

export class ReplayWindow {
  readonly #words = new Uint32Array(WINDOW / WORD_BITS)
  #highest = -1

  /**
   * Returns true the first time that it sees a number. Call it only after the record has been
   * authenticated.
   */
  markSeen(sequence: number): boolean {
    if (sequence <= this.#highest - WINDOW) {
      return false
    }

    this.#slideTo(sequence)

    const index = this.#wordIndex(sequence)
    const word = this.#words[index] ?? 0
    if ((word & bitMask(sequence)) !== 0) {
      return false
    }

    this.#words[index] = word | bitMask(sequence)
    return true
  }

  /** Makes `sequence` the highest number, and clears the bits that the new numbers reuse. */
  #slideTo(sequence: number): void {
    if (sequence <= this.#highest) {
      return
    }

    // After a jump of more than a whole window, clearing each bit once is enough.
    const from = sequence - this.#highest > WINDOW ? sequence - WINDOW + 1 : this.#highest + 1
    for (let cleared = from; cleared <= sequence; cleared++) {
      const index = this.#wordIndex(cleared)
      this.#words[index] = (this.#words[index] ?? 0) & ~bitMask(cleared)
    }

    this.#highest = sequence
  }

  #wordIndex(sequence: number): number {
    return Math.floor(sequence / WORD_BITS) % this.#words.length
  }
}

function bitMask(sequence: number): number {
  return 1 << (sequence % WORD_BITS)
}
