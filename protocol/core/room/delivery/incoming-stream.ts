// Puts the reliable messages of one sender and priority in order. This class decides which message
// is next, and inbox.ts decides how long to wait for one that is missing.
//
// The sender numbers its *room-wide* messages. Each can reach us in two ways, or in both: as a
// *copy* over our link to the sender, or as a *frame* in the room's *log*, which the edge forwards
// to all members. An *addressed* message is for us alone. It has no number of its own, and names
// the room-wide message that it follows.

import { Queue } from '../../base/queue.ts'
import { NEVER } from '../../base/units.ts'
import type { ReceivedFrame } from './inbox-interface.ts'
import { isLossReport, type Position } from './messages.ts'

/** The overhead that is counted for each waiting frame, to cover its bookkeeping. */
const FRAME_OVERHEAD_BYTES = 512

/** A room-wide message that waits for its turn. */
interface WaitingMessage<Message> {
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

interface StreamListener<Message> {
  /** Called once for each message, with what should become of it. */
  emit(kind: 'deliver' | 'repeat' | 'overtaken', message: Message | undefined): void
  /** A message that was meant for us is lost. */
  missed(): void
}

export class IncomingStream<Message> {
  readonly #listener: StreamListener<Message>
  /**
   * Whether we know at which number our part of the sequence begins. The sender may have been in
   * the room long before us, so that need not be 1.
   *
   * - `unknown`: no message since our join has told us.
   * - `blocked`: we have blocked the sender. We resume at any later message, and report no loss.
   */
  #start: 'known' | 'unknown' | 'blocked' = 'unknown'
  /** The numbers before the first frame that we saw, which we took to be from before our join. */
  #skipped: { readonly from: number; readonly through: number } | undefined
  /** The number of the room-wide message whose turn it is. */
  #next = 1
  /** The number of the last room-wide message that was given to the application. */
  #lastDelivered = 0
  /** A link preserves order, so no copy up to this number is still on its way. */
  #highestByLink = 0

  readonly #addressed = new Queue<AddressedMessage<Message>>()
  readonly #waitingByNumber = new Map<number, WaitingMessage<Message>>()
  #lowestNumber = NEVER
  #waitingBytes = 0

  constructor(listener: StreamListener<Message>) {
    this.#listener = listener
  }

  /** The waiting room-wide message with the lowest number. */
  get head(): WaitingMessage<Message> | undefined {
    return this.#waitingByNumber.get(this.#lowestNumber)
  }

  get isEmpty(): boolean {
    return this.head === undefined && this.#addressed.length === 0
  }

  get waitingBytes(): number {
    return this.#waitingBytes
  }

  /** When the message at the front arrived. */
  get frontArrivedAtMs(): number {
    return Math.min(this.head?.arrivedAtMs ?? NEVER, this.#addressed.at(0)?.arrivedAtMs ?? NEVER)
  }

  /** True if it is the head's turn, but its frame has told us to wait for the copy. */
  get lacksOnlyCopy(): boolean {
    const { head } = this
    return head?.source === 'awaitsCopy' && head.previous < this.#next
  }

  /** Makes a later message decide where our part of the sequence begins. */
  restart(start: 'unknown' | 'blocked'): void {
    this.#start = start
  }

  // ---- adding messages --------------------------------------------------------------------------

  addFromLink(position: Position, message: Message, arrivedAtMs: number): void {
    const previous = position.kind === 'roomWide' ? position.number - 1 : position.after
    if (position.isFirst || this.#start === 'blocked') {
      this.#skipThrough(previous)
      this.#start = 'known'
    }

    if (position.kind === 'roomWide') {
      const { number } = position
      this.#markLinkPassed(number)
      this.#add({ number, previous, source: 'link', message, cost: 0, arrivedAtMs })
    } else {
      this.#markLinkPassed(previous)
      this.#addressed.push({ after: previous, message, arrivedAtMs })
    }
  }

  /** `namesUs` is true if we are among the members that were sent a copy. */
  addFrame(frame: ReceivedFrame<Message>, namesUs: boolean, arrivedAtMs: number): void {
    const { number, previous, message } = frame
    const isLost = isLossReport(frame)
    const skipped = this.#skipped

    if (this.#start !== 'known') {
      // This is the first frame that we see, so the earlier numbers are from before our join, and
      // we skip them. If this frame reports a loss that concerns us, we stop just before it, so
      // that the application hears of that loss.
      const through = isLost && namesUs ? number - 1 : previous
      this.#skipped = { from: this.#next, through }
      this.#skipThrough(through)
      this.#start = 'known'
    } else if (skipped !== undefined && number >= skipped.from && number <= skipped.through) {
      // We had skipped this number as being from before our join. In fact the edge had dropped the
      // frame, and its sender has now appended it again. It is too late to deliver it in order.
      this.#skipped = undefined
      this.#reportLoss()
    }

    const source = namesUs && !isLost ? 'awaitsCopy' : 'log'
    const cost = frame.bytes + FRAME_OVERHEAD_BYTES
    this.#add({ number, previous, source, message, cost, arrivedAtMs })
  }

  /** If a message arrives both ways, we keep the copy from the link, and the other is a repeat. */
  #add(arrival: WaitingMessage<Message>): void {
    const { number } = arrival
    const known = this.#waitingByNumber.get(number)
    let kept = arrival

    if (known !== undefined) {
      const isByLink = arrival.source === 'link'
      const previous = Math.min(known.previous, arrival.previous)
      kept = { ...(isByLink ? arrival : known), previous }

      this.#listener.emit('repeat', isByLink ? known.message : arrival.message)
      this.#waitingBytes -= known.cost
    }

    this.#waitingByNumber.set(number, kept)
    this.#waitingBytes += kept.cost
    this.#lowestNumber = Math.min(this.#lowestNumber, number)
  }

  #markLinkPassed(number: number): void {
    this.#highestByLink = Math.max(this.#highestByLink, number)
  }

  // ---- delivering -------------------------------------------------------------------------------

  /** Delivers whatever no longer waits for an earlier message. Returns true on progress. */
  deliverReady(): boolean {
    const nextBefore = this.#next

    for (let head = this.head; head !== undefined; head = this.head) {
      const isRepeat = head.number < this.#next
      const lacksPredecessor = head.previous >= this.#next
      const isCopyComing = head.source === 'awaitsCopy' && this.#highestByLink < head.number
      if (!isRepeat && (lacksPredecessor || isCopyComing)) {
        break
      }

      this.#removeHead(head)

      if (isRepeat) {
        this.#listener.emit('repeat', head.message)
      } else {
        this.#deliver(head)
      }
    }

    this.#deliverAddressed()
    return this.#next !== nextBefore
  }

  #deliver({ number, source, message }: WaitingMessage<Message>): void {
    // The addressed messages that were sent before this one go first.
    this.#next = number
    this.#deliverAddressed()
    this.#next++

    if (this.#start === 'unknown') {
      this.#start = 'known'
    }

    if (message !== undefined) {
      this.#lastDelivered = number
      this.#listener.emit('deliver', message)
    } else if (source === 'awaitsCopy') {
      // The frame has no content, and the copy that it promised will not come.
      this.#reportLoss()
    }
  }

  /** An addressed message that has come too late to be delivered in order is `overtaken`. */
  #deliverAddressed(): void {
    let first = this.#addressed.at(0)

    while (first !== undefined && first.after < this.#next) {
      const isOvertaken = first.after < this.#lastDelivered
      this.#listener.emit(isOvertaken ? 'overtaken' : 'deliver', first.message)

      this.#addressed.shift()
      first = this.#addressed.at(0)
    }
  }

  #removeHead({ number, cost }: WaitingMessage<Message>): void {
    this.#waitingBytes -= cost
    this.#waitingByNumber.delete(number)

    // Numbers are usually consecutive, so a search is rarely needed.
    this.#lowestNumber++
    if (this.#waitingByNumber.has(this.#lowestNumber)) {
      return
    }

    this.#lowestNumber = NEVER
    for (const waiting of this.#waitingByNumber.keys()) {
      this.#lowestNumber = Math.min(this.#lowestNumber, waiting)
    }
  }

  // ---- giving up --------------------------------------------------------------------------------

  /** Stops waiting for whatever holds up the first waiting message. */
  skipGap(): void {
    const missingThrough = Math.min(
      this.head?.previous ?? NEVER,
      this.#addressed.at(0)?.after ?? NEVER,
    )

    if (missingThrough >= this.#next) {
      this.#reportLoss()
      this.#skipThrough(missingThrough)
      return
    }

    // Only the head's copy is missing. The copies of the later frames would come after it on the
    // same link, so we stop waiting for those too.
    for (const number of this.#waitingByNumber.keys()) {
      this.#markLinkPassed(number)
    }
  }

  /**
   * Gives up on a frame that we cannot decrypt, and on the missing messages before it. Returns true
   * if that has ended a wait.
   */
  skipUnreadable(number: number, isForUs: boolean): boolean {
    const isBeforeOurJoin = !isForUs && this.#start !== 'known'
    const isAlreadyHandled = number < this.#next || this.#waitingByNumber.has(number)
    if (isBeforeOurJoin || isAlreadyHandled) {
      return false
    }

    this.#reportLoss()

    const hasEarlierMessages = this.#lowestNumber < number
    while (this.#lowestNumber < number) {
      this.skipGap()
      this.deliverReady()
    }

    this.#skipThrough(number)
    return hasEarlierMessages
  }

  #skipThrough(number: number): void {
    this.#next = Math.max(this.#next, number + 1)
  }

  #reportLoss(): void {
    if (this.#start !== 'blocked') {
      this.#listener.missed()
    }
  }
}
