// The reliable messages of one sender and priority that cannot be delivered yet. inbox.ts decides
// when they can, and updates the public fields.
//
// The sender numbers its *room-wide* messages. Each arrives as a *copy* over the link, as a *frame*
// in the room's log, or both. An *addressed* message is for us alone, and has no number of its own.

import { Queue } from '../../base/queue.ts'
import { NEVER } from '../../base/units.ts'

/** A room-wide message that waits for its turn. */
export interface WaitingMessage<Message> {
  readonly number: number
  /** The message that must be delivered first. The numbers in between may be skipped. */
  readonly previous: number
  /** Where it came from. `awaitsCopy` is a frame that tells us to wait for the copy. */
  readonly source: 'link' | 'log' | 'awaitsCopy'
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
  /** The number of the next room-wide message. */
  next = 1
  /**
   * Whether we know the number of the sender's first message that is meant for us. It is `unknown`
   * until the first message after our join. It is `blocked` after we have blocked the sender,
   * which means that the stream resumes at whichever message comes next, and reports no loss.
   */
  start: 'known' | 'unknown' | 'blocked' = 'unknown'
  /** The numbers that we skipped because the first frame that we saw came after them. */
  skipped = { from: 0, through: 0 }
  /** The number of the last room-wide message that was given to the application. */
  lastDelivered = 0
  /**
   * The highest number that a message on the link has had or followed. A link preserves order, so
   * no copy up to this number is still on its way.
   */
  highestByLink = 0
  /**
   * The inbox's count of gaps in the log, as it was when this stream's last frame arrived. If the
   * count has grown since, the log may have lost a frame of this stream.
   */
  logGapsAtLastFrame = 0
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
