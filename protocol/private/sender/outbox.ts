// The messages that wait for a cell or for their receipt. Decides which one takes the next cell.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { RETRY_TICKS } from '../limits.ts'

export interface Outgoing {
  /** A receipt is sent once. Only a message goes to a mailbox: a quick answer would tie two mailboxes together. */
  readonly kind: 'message' | 'reply' | 'receipt'
  readonly deadlineMs: number
  /** The recipient's delivery hop, as far as it is known now. */
  delivery(): PeerId
}

export interface Attempt<Item> {
  readonly item: Item
  readonly way: 'user' | 'mailbox'
  readonly tick: number
  readonly delivery: PeerId
  readonly middle: PeerId
}

interface Progress<Item> {
  last?: Attempt<Item> | undefined
  /** From this tick on, the message goes to the mailbox. */
  mailTick?: number
}

export class PrivateOutbox<Item extends Outgoing> {
  readonly #items = new Map<Item, Progress<Item>>()

  get deadlineMs(): number {
    return Math.min(...[...this.#items.keys()].map(({ deadlineMs }) => deadlineMs))
  }

  add(item: Item): void {
    this.#items.set(item, {})
  }

  remove(item: Item): void {
    this.#items.delete(item)
  }

  /** Removes and returns the items whose time is over. */
  expire(nowMs: number): Item[] {
    const expired = [...this.#items.keys()].filter(({ deadlineMs }) => deadlineMs <= nowMs)
    for (const item of expired) this.remove(item)
    return expired
  }

  /** Cells from this tick on were lost, so their items are due again. */
  lostSince(tick: number): void {
    for (const progress of this.#items.values())
      if ((progress.last?.tick ?? -1) >= tick) progress.last = undefined
  }

  /** Returns the oldest item that is due and has a card. `pickMiddle` avoids the middle hop that it is given. */
  next(
    tick: number,
    cards: readonly PeerId[],
    deliveries: readonly PeerId[],
    pickMiddle: (other?: PeerId) => PeerId,
  ): Attempt<Item> | undefined {
    for (const [item, progress] of this.#items) {
      const { last } = progress
      const hop = item.delivery()
      if (!deliveries.includes(hop)) progress.mailTick ??= tick + RETRY_TICKS
      const isMail = item.kind === 'message' && tick >= (progress.mailTick ?? Number.POSITIVE_INFINITY)
      const way = isMail ? 'mailbox' : 'user'
      const isRepeat = last?.way === way && (isMail || last.delivery === hop)
      if (isRepeat && tick < last.tick + RETRY_TICKS) continue
      const delivery = cards.find((card) => (isMail ? card !== last?.delivery : card === hop))
      if (delivery === undefined) continue
      progress.mailTick ??= tick + 2 * RETRY_TICKS
      progress.last = { item, way, tick, delivery, middle: pickMiddle(last?.middle) }
      if (item.kind === 'receipt') this.remove(item)
      return progress.last
    }
    return undefined
  }
}
