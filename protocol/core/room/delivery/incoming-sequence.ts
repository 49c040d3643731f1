// Puts the reliable messages of one sender and priority in order. This class decides which message
// is next, and inbox.ts decides how long to wait for one that is missing.
//
// The sender numbers its *room-wide* messages. Each can reach us in two ways, or in both: as a
// *copy* over our link to the sender, or as a *frame* in the room's *log*, which the edge forwards
// to all members. An *addressed* message is for us alone. It has no number of its own, and names
// the room-wide message that it follows.
//
// The log does not get every message, so each frame names the `previous` frame. If frame 8 names 5,
// then 6 and 7 went only over links, and we have either received them or were not meant to.
//
// A frame also lists the members that were sent a copy. If it lists us, it *promises* that copy,
// and we wait for the copy instead of using the frame. A frame with `isLost` is a *loss report*,
// which says that the copies may never arrive. It names itself as `previous`, so it is never
// delivered, and counts as missed once we give up on it.

import { Queue } from '../../base/queue.ts'
import type { ReceivedFrame } from './inbox-interface.ts'
import type { Position } from './messages.ts'

/** The overhead that is counted for each waiting frame, to cover its bookkeeping. */
const FRAME_OVERHEAD_BYTES = 512

/** A room-wide message that waits for its turn. */
interface WaitingMessage<Message> {
  readonly number: number
  /** The message that must be delivered first. The numbers in between may be skipped. */
  readonly previous: number
  readonly source: 'link' | 'log'
  /** True for a frame that promises us a copy. */
  readonly isCopyPromised?: boolean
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

interface SequenceListener<Message> {
  /**
   * Called once for each arrival. It is a `repeat` if we have had the same number before, and
   * `overtaken` if it is too late to be delivered in order. A frame may have no `message`.
   */
  emit(kind: 'deliver' | 'repeat' | 'overtaken', message: Message | undefined): void
  /** A message that was meant for us is lost. This may be called repeatedly for one loss. */
  missed(): void
}

export class IncomingSequence<Message> {
  readonly #listener: SequenceListener<Message>
  /**
   * The sender may have been in the room long before us, so we do not know our first number until a
   * message tells us. A sender that we have blocked starts afresh too, and causes no loss reports.
   */
  #state: 'starting' | 'startingAfterBlock' | 'running' = 'starting'
  /** The numbers before the first frame that we saw, which we took to be from before our join. */
  #presumedBeforeJoin: { readonly from: number; readonly through: number } | undefined
  /** The number of the room-wide message whose turn it is. */
  #next = 1
  /** The number of the last room-wide message that was given to the application. */
  #lastDelivered = 0
  /** We wait for no copy up to this number, because the link is past it or we have given up. */
  #noCopyExpectedThrough = 0

  readonly #addressed = new Queue<AddressedMessage<Message>>()
  readonly #waitingByNumber = new Map<number, WaitingMessage<Message>>()
  /** The lowest key of `#waitingByNumber`. */
  #lowestNumber = Infinity
  #waitingBytes = 0

  constructor(listener: SequenceListener<Message>) {
    this.#listener = listener
  }

  /** The waiting room-wide message with the lowest number. */
  get #head(): WaitingMessage<Message> | undefined {
    return this.#waitingByNumber.get(this.#lowestNumber)
  }

  get isEmpty(): boolean {
    return this.#head === undefined && this.#addressed.length === 0
  }

  get waitingBytes(): number {
    return this.#waitingBytes
  }

  /** When the next room-wide or the next addressed message arrived, whichever was first. */
  get oldestArrivalMs(): number {
    return Math.min(
      this.#head?.arrivedAtMs ?? Infinity,
      this.#addressed.at(0)?.arrivedAtMs ?? Infinity,
    )
  }

  /**
   * Why the first waiting message cannot be delivered:
   * - `copy`: it is a frame that waits for its promised copy, but has the content itself too.
   * - `onlyCopy`: it is a frame that waits for its promised copy, and has no content.
   * - `frame`: it is a frame, and an earlier message is missing.
   * - `any`: it came over the link, and an earlier message may still come either way.
   */
  get missing(): 'copy' | 'onlyCopy' | 'frame' | 'any' {
    const head = this.#head
    if (head?.isCopyPromised && head.previous < this.#next) {
      return head.message === undefined ? 'onlyCopy' : 'copy'
    }

    return head?.source === 'log' ? 'frame' : 'any'
  }

  /** Lets a later message decide where our part of the sequence begins. */
  restart({ isBlocked }: { readonly isBlocked: boolean }): void {
    this.#state = isBlocked ? 'startingAfterBlock' : 'starting'
  }

  // ---- adding messages --------------------------------------------------------------------------

  addFromLink(position: Position, message: Message, arrivedAtMs: number): void {
    const previous = position.kind === 'roomWide' ? position.number - 1 : position.after
    if (position.isFirst || this.#state === 'startingAfterBlock') {
      this.#skipThrough(previous)
      this.#state = 'running'
    }

    // A link preserves order, so no copy from before this message is still on its way.
    if (position.kind === 'roomWide') {
      const { number } = position
      this.#stopExpectingCopiesThrough(number)
      this.#add({ number, previous, source: 'link', message, cost: 0, arrivedAtMs })
    } else {
      this.#stopExpectingCopiesThrough(previous)
      this.#addressed.push({ after: previous, message, arrivedAtMs })
    }
  }

  /** `wasSentCopy` is true if the frame lists us in `copiedTo`. */
  addFrame(frame: ReceivedFrame<Message>, wasSentCopy: boolean, arrivedAtMs: number): void {
    const { number, previous, isLost, message } = frame
    const presumed = this.#presumedBeforeJoin

    if (this.#state !== 'running') {
      // This is the first frame that we see, so we presume that all numbers through `previous` are
      // from before our join. For a loss report, that would include its own number. If the lost
      // copy was ours, we stop one short, so that the message counts as missed.
      const through = isLost && wasSentCopy ? number - 1 : previous
      this.#presumedBeforeJoin = { from: this.#next, through }
      this.#skipThrough(through)
      this.#state = 'running'
    } else if (presumed !== undefined && number >= presumed.from && number <= presumed.through) {
      // We had skipped this number as being from before our join. In fact the edge had dropped the
      // frame, and its sender has now appended it again. It is too late to deliver it in order.
      this.#presumedBeforeJoin = undefined
      this.#reportLoss()
    }

    const isCopyPromised = wasSentCopy && !isLost
    const cost = frame.bytes + FRAME_OVERHEAD_BYTES
    this.#add({ number, previous, source: 'log', isCopyPromised, message, cost, arrivedAtMs })
  }

  /** If a message arrives both ways, we keep the copy from the link, and the other is a repeat. */
  #add(arrival: WaitingMessage<Message>): void {
    const { number } = arrival
    const known = this.#waitingByNumber.get(number)
    let kept = arrival

    if (known !== undefined) {
      const isByLink = arrival.source === 'link'
      // A frame may allow us to skip more numbers than its copy does, so the lower value counts.
      const previous = Math.min(known.previous, arrival.previous)
      kept = { ...(isByLink ? arrival : known), previous }

      this.#listener.emit('repeat', isByLink ? known.message : arrival.message)
      this.#waitingBytes -= known.cost
    }

    this.#waitingByNumber.set(number, kept)
    this.#waitingBytes += kept.cost
    this.#lowestNumber = Math.min(this.#lowestNumber, number)
  }

  #stopExpectingCopiesThrough(number: number): void {
    this.#noCopyExpectedThrough = Math.max(this.#noCopyExpectedThrough, number)
  }

  // ---- delivering -------------------------------------------------------------------------------

  /** Delivers whatever no longer waits for an earlier message. Returns true on progress. */
  deliverReady(): boolean {
    const nextBefore = this.#next

    for (let head = this.#head; head !== undefined; head = this.#head) {
      const isRepeat = head.number < this.#next
      const lacksPredecessor = head.previous >= this.#next
      const isCopyComing = head.isCopyPromised && this.#noCopyExpectedThrough < head.number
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

  #deliver({ number, isCopyPromised, message }: WaitingMessage<Message>): void {
    // Moving `#next` up to this message releases the addressed messages that were sent before it.
    // We deliver those first, and only then move past it.
    this.#next = number
    this.#deliverAddressed()
    this.#next++

    if (this.#state === 'starting') {
      this.#state = 'running'
    }

    if (message !== undefined) {
      this.#lastDelivered = number
      this.#listener.emit('deliver', message)
    } else if (isCopyPromised) {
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

    this.#lowestNumber = Infinity
    for (const waiting of this.#waitingByNumber.keys()) {
      this.#lowestNumber = Math.min(this.#lowestNumber, waiting)
    }
  }

  // ---- giving up --------------------------------------------------------------------------------

  /** Stops waiting for whatever holds up the first waiting message. */
  skipGap(): void {
    const missingThrough = Math.min(
      this.#head?.previous ?? Infinity,
      this.#addressed.at(0)?.after ?? Infinity,
    )

    if (missingThrough >= this.#next) {
      this.#reportLoss()
      this.#skipThrough(missingThrough)
      return
    }

    // Only the head's copy is missing. The copies of the later frames would come after it on the
    // same link, so we stop waiting for those too.
    for (const number of this.#waitingByNumber.keys()) {
      this.#stopExpectingCopiesThrough(number)
    }
  }

  /**
   * Gives up on a frame that we cannot decrypt, and on the missing messages before it. `isForUs` is
   * false if it was sent before we joined. Returns true if this has released earlier messages.
   */
  skipUnreadable(number: number, isForUs: boolean): boolean {
    const isBeforeOurJoin = !isForUs && this.#state !== 'running'
    const isAlreadyHandled = number < this.#next || this.#waitingByNumber.has(number)
    if (isBeforeOurJoin || isAlreadyHandled) {
      return false
    }

    this.#reportLoss()

    // Each pass removes what holds up the lowest waiting message, so the loop ends.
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
    if (this.#state !== 'startingAfterBlock') {
      this.#listener.missed()
    }
  }
}
