// The reorder buffer for the reliable messages of one sender and priority in a room. inbox.ts
// decides when a waiting message is delivered, and updates the public fields as it does so.
//
// The sender numbers its *room-wide* messages. Each can reach us in two ways, or in both: as a
// *copy* over our link to the sender, or as a *frame* in the room's *log*, which the edge forwards
// to all members. An *addressed* message is for us alone, and has no number of its own.

import { Queue } from '../../base/queue.ts'
import { NEVER } from '../../base/units.ts'

/** A room-wide message that waits for its turn. */
export interface WaitingMessage<Message> {
  readonly number: number
  /** The message that must be delivered first. The numbers in between may be skipped. */
  readonly previous: number
  /** `awaitsCopy` is a frame from the log which says that we are also being sent a copy. */
  readonly source: 'link' | 'log' | 'awaitsCopy'
  /** Undefined for a frame without content, such as one that only announces a copy. */
  readonly message: Message | undefined
  /** The number of bytes that count against the inbox's memory limit. */
  readonly cost: number
  readonly arrivedAtMs: number
}

/** A message to us alone that waits for the room-wide message with the number `after`. */
interface AddressedMessage<Message> {
  readonly after: number
  readonly message: Message
  readonly arrivedAtMs: number
}

export class IncomingStream<Message> {
  readonly sender: string
  /** The number of the room-wide message whose turn it is. */
  next = 1
  /**
   * Whether we know at which number our part of the sequence begins. The sender may have been in
   * the room long before us, so that need not be 1.
   *
   * - `unknown`: no message since our join has told us.
   * - `blocked`: we have blocked the sender. We resume at any later message, and report no loss.
   */
  start: 'known' | 'unknown' | 'blocked' = 'unknown'
  /** The numbers before the first frame that we saw, which we took to be from before our join. */
  skipped = { from: 0, through: 0 }
  /** The number of the last room-wide message that was given to the application. */
  lastDelivered = 0
  /**
   * How far the link has got: the highest `number` of a copy, or `after` of an addressed message. A
   * link preserves order, so no copy up to this number is still on its way.
   */
  highestByLink = 0
  /**
   * How often we had missed a part of the log when this stream's last frame arrived. If that has
   * happened again since, we may have missed a frame of this stream.
   */
  logGapsAtLastFrame = 0

  // The waiting messages.
  readonly addressed = new Queue<AddressedMessage<Message>>()
  readonly waitingByNumber = new Map<number, WaitingMessage<Message>>()
  /** The total cost of the waiting room-wide messages. */
  waitingBytes = 0
  #lowestNumber = NEVER

  constructor(sender: string) {
    this.sender = sender
  }

  /** The waiting room-wide message with the lowest number. */
  get head(): WaitingMessage<Message> | undefined {
    return this.waitingByNumber.get(this.#lowestNumber)
  }

  /**
   * Called for each message on the link. The stream starts with that message if the sender says
   * that nothing before it is meant for us, or if we had blocked the sender.
   */
  startAfterIfFirst(previous: number, isFirst: boolean): void {
    if (isFirst || this.start === 'blocked') {
      this.next = Math.max(this.next, previous + 1)
      this.start = 'known'
    }
  }

  /** Adds a waiting message, or replaces the one with the same number. */
  put(waiting: WaitingMessage<Message>): void {
    const replacedCost = this.waitingByNumber.get(waiting.number)?.cost ?? 0
    this.waitingBytes += waiting.cost - replacedCost
    this.waitingByNumber.set(waiting.number, waiting)
    this.#lowestNumber = Math.min(this.#lowestNumber, waiting.number)
  }

  removeHead(): void {
    this.waitingBytes -= this.head?.cost ?? 0
    this.waitingByNumber.delete(this.#lowestNumber)

    // Numbers are usually consecutive, so a search is rarely needed.
    this.#lowestNumber++
    if (this.waitingByNumber.has(this.#lowestNumber)) {
      return
    }

    this.#lowestNumber = NEVER
    for (const number of this.waitingByNumber.keys()) {
      this.#lowestNumber = Math.min(this.#lowestNumber, number)
    }
  }
}
