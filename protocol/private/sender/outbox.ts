// Decides what each cell of a user of private routes carries, and which delivery hop it goes to. In
// each tick, the sender machine (machine.ts) asks `DeliverySchedule` which hops may get a cell, and
// then asks `PrivateOutbox` for a message that can go through one of them.
//
// A user sends one *cell*, a packet of fixed size, in each *tick*. The *delivery hop* is the last
// peer on a cell's route. It hands a message to the recipient, or puts it into the recipient's
// mailbox. The *middle hop* comes before it, and is chosen anew for each cell.

import type { Random } from '../../core/base/machine-interface.ts'
import { shuffled } from '../../core/base/random.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { LAYER_HOPS_MAX, RETRY_TICKS, SLOTS_PER_HOP } from '../limits.ts'
import type { ItemCargo } from './types.ts'

/**
 * Schedules which delivery hop each cell goes to. Each cycle has the same number of slots for every
 * hop, in random order, so a user sends equally many cells to all hops whether or not it has
 * messages.
 */
export class DeliverySchedule {
  readonly #random: Random
  #slots: PeerId[] = []
  #tick: number | undefined

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Moves on to this tick, and returns the unused slots. The first cycle starts at a random
   * position and each missed tick consumes a slot, so that an observer cannot tell when a user's
   * cycles begin.
   */
  advanceTo(tick: number, hops: readonly PeerId[]): readonly PeerId[] {
    const cycle = hops.flatMap((hop) => Array<PeerId>(SLOTS_PER_HOP).fill(hop))
    const missedTicks =
      this.#tick === undefined ? Math.floor(this.#random() * cycle.length) : tick - this.#tick - 1

    this.#tick = tick
    this.#slots = this.#slots.filter((slot) => hops.includes(slot))
    this.#refill(cycle)

    const skippedSlots = Math.min(missedTicks, LAYER_HOPS_MAX * SLOTS_PER_HOP)
    for (let i = 0; i < skippedSlots; i++) {
      this.#slots.shift()
      this.#refill(cycle)
    }

    return this.#slots
  }

  consumeSlot(hop: PeerId): void {
    this.#slots.splice(this.#slots.indexOf(hop), 1)
  }

  /** Appends the next cycle early, so that a message still finds a slot near the end of a cycle. */
  #refill(cycle: readonly PeerId[]): void {
    if (this.#slots.length < cycle.length) {
      this.#slots.push(...shuffled(cycle, this.#random))
    }
  }
}

export interface Outgoing {
  /**
   * A receipt is sent only once. Replies and receipts never go to a mailbox, because an observer
   * who saw a prompt answer could link the sender's mailbox to the recipient's.
   */
  readonly kind: 'message' | 'reply' | 'receipt'
  readonly deadlineMs: number
  /** Returns the recipient's most recently known delivery hop. */
  delivery(): PeerId
}

/** One transmission of an item. */
export interface Attempt<Item> extends ItemCargo<Item> {
  readonly tick: number
  readonly delivery: PeerId
  readonly middle: PeerId
}

interface Progress<Item> {
  /** The latest attempt, unless we know that it was lost. */
  lastAttempt?: Attempt<Item> | undefined
  /** From this tick on, the message goes to the mailbox. */
  mailboxFromTick?: number
}

/**
 * Holds the messages that are waiting for a cell or for their receipt, and decides which one gets
 * the next cell.
 */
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

  /** Removes and returns the items whose deadline has passed. */
  expire(nowMs: number): Item[] {
    const expired = [...this.#items.keys()].filter(({ deadlineMs }) => deadlineMs <= nowMs)
    for (const item of expired) {
      this.remove(item)
    }

    return expired
  }

  /** Marks the cells sent in or after this tick as lost, so that their items are sent again. */
  markLostSince(tick: number): void {
    for (const progress of this.#items.values()) {
      if (progress.lastAttempt !== undefined && progress.lastAttempt.tick >= tick) {
        progress.lastAttempt = undefined
      }
    }
  }

  /**
   * Starts an attempt for the oldest item that is due and whose delivery hop has a free slot.
   * `slots` comes from `DeliverySchedule.advanceTo`, and `deliveries` lists all delivery hops.
   * `pickMiddle` must return a middle hop other than its argument.
   */
  beginAttempt(
    tick: number,
    slots: readonly PeerId[],
    deliveries: readonly PeerId[],
    pickMiddle: (other?: PeerId) => PeerId,
  ): Attempt<Item> | undefined {
    for (const [item, progress] of this.#items) {
      const { lastAttempt } = progress
      const recipientHop = item.delivery()

      // If the recipient's delivery hop is not listed, the message goes to its mailbox sooner.
      if (!deliveries.includes(recipientHop)) {
        progress.mailboxFromTick ??= tick + RETRY_TICKS
      }

      const isMailboxDue =
        progress.mailboxFromTick !== undefined && tick >= progress.mailboxFromTick
      const goesToMailbox = item.kind === 'message' && isMailboxDue
      const destination = goesToMailbox ? 'mailbox' : 'user'

      // An attempt that would go the same way as the last one has to wait for the retry interval.
      // If the recipient has a new delivery hop, or we have switched to its mailbox, we send at
      // once.
      const isRepeat =
        lastAttempt?.destination === destination &&
        (goesToMailbox || lastAttempt.delivery === recipientHop)
      if (isRepeat && tick < lastAttempt.tick + RETRY_TICKS) {
        continue
      }

      // Any delivery hop can reach the mailbox, so for that we avoid the hop of the last attempt.
      const delivery = slots.find((slot) =>
        goesToMailbox ? slot !== lastAttempt?.delivery : slot === recipientHop,
      )
      if (delivery === undefined) {
        continue
      }

      // A message goes to the mailbox if it is still here two retry intervals after its first try.
      progress.mailboxFromTick ??= tick + 2 * RETRY_TICKS
      progress.lastAttempt = {
        item,
        destination,
        tick,
        delivery,
        middle: pickMiddle(lastAttempt?.middle),
      }

      if (item.kind === 'receipt') {
        this.remove(item)
      }

      return progress.lastAttempt
    }

    return undefined
  }
}
