// Decides to which delivery hop each cell goes. A deck has the same number of cards for each hop,
// so a user sends equally many cells to all of them, with or without messages.

import type { Random } from '../../core/base/machine-interface.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { CARDS_OF_HOP, LAYER_HOPS_MAX } from '../limits.ts'
import { shuffled } from '../random.ts'

export class Deck {
  readonly #random: Random
  #cards: PeerId[] = []
  #tick: number | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Returns the cards that are left in this tick. The first deck is cut, and each missed tick uses
   * up a card. So an observer cannot tell from a user's traffic when its decks begin.
   */
  cards(tick: number, hops: readonly PeerId[]): readonly PeerId[] {
    const deck = hops.flatMap((hop) => Array<PeerId>(CARDS_OF_HOP).fill(hop))
    const size = deck.length
    const missed = this.#tick === undefined ? Math.floor(this.#random() * size) : tick - this.#tick - 1
    this.#tick = tick
    this.#cards = this.#cards.filter((card) => hops.includes(card))
    for (let left = Math.min(missed, LAYER_HOPS_MAX * CARDS_OF_HOP); ; left--) {
      // The next deck lies below, so a message finds a card also at the end of a deck.
      if (this.#cards.length < size) this.#cards.push(...shuffled(deck, this.#random))
      if (left <= 0) return this.#cards
      this.#cards.shift()
    }
  }

  take(hop: PeerId): void {
    this.#cards.splice(this.#cards.indexOf(hop), 1)
  }
}
