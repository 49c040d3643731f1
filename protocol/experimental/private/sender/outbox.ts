// Holds the items that a user of private routes has to send, until they are confirmed. The user can
// send one item per *tick* of a few seconds, and this file decides which. Each attempt passes
// through a middle hop to a *delivery hop*, which hands the item to the recipient or puts it into
// its mailbox.
//
// An item is a message, a reply to a request, or a receipt that confirms one of those. It first
// goes to the recipient's own delivery hop, and again after each `RETRY_TICKS`. If a message is
// still unconfirmed after two such intervals, it goes to the mailbox from then on.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import { RETRY_TICKS } from '../limits.ts'
import type { Outgoing } from './types.ts'

type Destination = 'recipient' | 'mailbox'

/** The routes that are available in one tick. */
interface RouteChoices {
  readonly tick: number
  /** All delivery hops that the edge's directory lists. */
  readonly listedHops: readonly PeerId[]
  /** The delivery hops to which we may send now, in order of preference. */
  readonly scheduledHops: readonly PeerId[]
  pickMiddleHopExcept(excluded: PeerId | undefined): PeerId
}

/** One transmission of an item. */
interface Attempt<Item> {
  readonly item: Item
  readonly destination: Destination
  readonly tick: number
  readonly middleHop: PeerId
  readonly deliveryHop: PeerId
}

interface Pending<Item> {
  readonly item: Item
  /** The latest attempt, unless we know that it was lost. */
  lastAttempt?: Attempt<Item> | undefined
  /** From this tick on, a message goes to the mailbox instead. It is set only once. */
  mailboxFromTick?: number
}

export class PrivateOutbox<Item extends Outgoing> {
  /** Oldest first. */
  readonly #pending = new Map<Item, Pending<Item>>()

  get deadlineMs(): number {
    return Math.min(...[...this.#pending.keys()].map(({ deadlineMs }) => deadlineMs))
  }

  add(item: Item): void {
    this.#pending.set(item, { item })
  }

  remove(item: Item): void {
    this.#pending.delete(item)
  }

  /** Removes and returns the items whose deadline has passed. */
  expire(nowMs: number): Item[] {
    const expired = [...this.#pending.keys()].filter(({ deadlineMs }) => deadlineMs <= nowMs)
    for (const item of expired) {
      this.remove(item)
    }

    return expired
  }

  /** Marks the attempts made in or after this tick as lost, so that their items are sent again. */
  markLostSince(tick: number): void {
    for (const pending of this.#pending.values()) {
      if (pending.lastAttempt !== undefined && pending.lastAttempt.tick >= tick) {
        pending.lastAttempt = undefined
      }
    }
  }

  /** Starts an attempt for the oldest item that is due, and for which there is a route. */
  beginAttempt(choices: RouteChoices): Attempt<Item> | undefined {
    for (const pending of this.#pending.values()) {
      // We cannot reach a recipient whose hop is missing from the directory. We give that hop one
      // interval to appear before we turn to the mailbox.
      if (!choices.listedHops.includes(pending.item.getRecipientHop())) {
        pending.mailboxFromTick ??= choices.tick + RETRY_TICKS
      }

      const attempt = planAttempt(pending, choices)
      if (attempt !== undefined) {
        this.#record(pending, attempt)
        return attempt
      }
    }

    return undefined
  }

  #record(pending: Pending<Item>, attempt: Attempt<Item>): void {
    pending.lastAttempt = attempt
    pending.mailboxFromTick ??= attempt.tick + 2 * RETRY_TICKS

    // Nothing confirms a receipt, so it is sent only once.
    if (pending.item.kind === 'receipt') {
      this.remove(pending.item)
    }
  }
}

/** Returns undefined if the item has to wait. */
function planAttempt<Item extends Outgoing>(
  pending: Pending<Item>,
  { tick, scheduledHops, pickMiddleHopExcept }: RouteChoices,
): Attempt<Item> | undefined {
  const { item, lastAttempt } = pending
  const destination = chooseDestination(pending, tick)
  if (!isDue(pending, destination, tick)) {
    return undefined
  }

  const deliveryHop = chooseDeliveryHop(pending, destination, scheduledHops)
  if (deliveryHop === undefined) {
    return undefined
  }

  // We avoid the hops of the last attempt, because one of them may have dropped it.
  const middleHop = pickMiddleHopExcept(lastAttempt?.middleHop)
  return { item, destination, tick, middleHop, deliveryHop }
}

function chooseDeliveryHop(
  { item, lastAttempt }: Pending<Outgoing>,
  destination: Destination,
  scheduledHops: readonly PeerId[],
): PeerId | undefined {
  if (destination === 'recipient') {
    return scheduledHops.find((hop) => hop === item.getRecipientHop())
  }

  // Any delivery hop can reach the mailbox, so we try a different one than last time.
  return scheduledHops.find((hop) => hop !== lastAttempt?.deliveryHop)
}

/**
 * Replies and receipts never go to a mailbox, because an observer who saw a prompt answer could
 * link the sender's mailbox to the recipient's.
 */
function chooseDestination(pending: Pending<Outgoing>, tick: number): Destination {
  const { item, mailboxFromTick = Infinity } = pending
  return item.kind === 'message' && tick >= mailboxFromTick ? 'mailbox' : 'recipient'
}

/** An attempt that would go the same way as the last one has to wait for the retry interval. */
function isDue(pending: Pending<Outgoing>, destination: Destination, tick: number): boolean {
  const { item, lastAttempt } = pending
  if (lastAttempt === undefined || lastAttempt.destination !== destination) {
    return true
  }

  const hasRecipientMoved =
    destination === 'recipient' && lastAttempt.deliveryHop !== item.getRecipientHop()
  return hasRecipientMoved || tick >= lastAttempt.tick + RETRY_TICKS
}
