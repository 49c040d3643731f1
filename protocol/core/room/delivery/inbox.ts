// The receiving half of message delivery in a room (README.md). It merges what arrives over links
// with what arrives through the log, puts each sender's reliable messages in order, drops repeats,
// and reports losses. It sends nothing.
//
// A sender numbers its *room-wide* messages, separately for each priority. Such a message arrives
// as a *copy* over the link, as a *frame* in the log, or both. An *addressed* message is for us
// alone, and names the room-wide message that it follows.
//
// Invariants
// 1. Each message is delivered or discarded exactly once. Messages with the same sender and
//    priority are delivered in the order of their numbers.
// 2. A message that was meant for us is never skipped without a `missed` effect, unless we had
//    blocked its sender.
// 3. Memory is bounded. Waiting link messages count against their link's window, and waiting frames
//    have a limit of their own.

import { BoundedMap } from '../../base/bounded-map.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'
import { Queue } from '../../base/queue.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { MIB, NEVER } from '../../base/units.ts'
import { LINK_TTL_MS } from '../../link/limits.ts'
import type { Position, Recipient } from './messages.ts'

/**
 * How long we wait for a message that the log appears to have lost. Its sender may still be
 * resubmitting it, or a copy may be on its way over the link.
 */
const LOST_WAIT_MS = 3_000
/**
 * How long we wait for a message that is merely late. By then, whichever side lost its connection
 * has either returned or left.
 */
const LATE_WAIT_MS = 2 * RECONNECT_GRACE_MS
/**
 * Maximum size of the frames that wait for earlier messages. Beyond it, the stream that holds
 * the most stops waiting.
 */
const WAITING_BYTES_MAX = 4 * MIB
/** The overhead that is counted for each waiting frame, to cover its bookkeeping. */
const FRAME_OVERHEAD_BYTES = 512
/** Maximum number of departed senders whose counters we remember, to recognize their repeats. */
const FORMER_SENDERS_MAX = 4_096

interface FramePosition {
  readonly sender: string
  readonly stream: number
  readonly number: number
}

interface ReceivedFrame<Message> extends FramePosition {
  readonly kind: 'frame'
  readonly previous: number
  readonly byLink: readonly Recipient[]
  /** Undefined if the frame is a placeholder. */
  readonly message: Message | undefined
  readonly bytes: number
}

interface ReceivedByLink<Message> {
  readonly kind: 'linkMessage'
  readonly sender: string
  readonly position: Position
  readonly message: Message
}

interface UnreadableFrame extends FramePosition {
  readonly kind: 'unreadable'
  /** False if the frame was sealed before its sender saw us join. */
  readonly isForUs: boolean
}

interface UnreliableFrame<Message> {
  readonly kind: 'unreliable'
  readonly sender: string
  readonly counter: number
  readonly message: Message
}

export type InboxInput<Message> =
  | ReceivedByLink<Message>
  | ReceivedFrame<Message>
  | UnreadableFrame
  | UnreliableFrame<Message>
  | { readonly kind: 'online'; readonly isOnline: boolean }
  /** We could not read a part of the log. The host reports that loss itself. */
  | { readonly kind: 'logGap' }
  /**
   * Nothing more will arrive from the sender. If we have blocked it, what it sends until it
   * reappears does not count as lost.
   */
  | { readonly kind: 'removed'; readonly sender: string; readonly isBlocked: boolean }
  /** We are leaving the room. The inbox can be reused for the next join. */
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type InboxEffect<Message> =
  /**
   * A `repeat` has been delivered or reported as missed before. A message to us alone is
   * `overtaken` if we had stopped waiting for it, and delivering it now would break the order.
   */
  | { readonly kind: 'deliver' | 'repeat' | 'overtaken'; readonly message: Message }
  | { readonly kind: 'missed'; readonly sender: string }

/** A room-wide message that waits for its turn. */
interface WaitingMessage<Message> {
  readonly number: number
  /** The message that must be delivered first. The numbers in between may be skipped. */
  readonly previous: number
  /** `awaited` is a frame that tells us to wait for the copy over the link. */
  readonly source: 'link' | 'log' | 'awaited'
  readonly message: Message | undefined
  /** The number of bytes that count against `WAITING_BYTES_MAX`. */
  readonly cost: number
  readonly arrivedAtMs: number
}

/** A message to us alone that waits for the room-wide message with the number `after`. */
interface AddressedMessage<Message> {
  readonly after: number
  readonly message: Message
  readonly arrivedAtMs: number
}

/** The messages of one sender and priority. */
class IncomingStream<Message> {
  readonly sender: string
  /** The number of the next room-wide message. */
  next = 1
  /**
   * Whether we know at which number the sender's messages to us start. It is `unknown` until the
   * first message after our join, and `anywhere` while we have blocked the sender.
   */
  start: 'known' | 'unknown' | 'anywhere' = 'unknown'
  /** The numbers that we skipped because the first frame that we saw came after them. */
  skipped = { from: 0, through: 0 }
  lastDelivered = 0
  /** The highest number that the link has mentioned. No copy up to it is still on its way. */
  linkThrough = 0
  /** How many gaps the log had had when it last gave us a frame of this stream. */
  logGaps = 0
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

interface SenderState<Message> {
  /** By priority. They are created on first use, because most senders use only one. */
  readonly streams: IncomingStream<Message>[]
  /** The number by which the sender's frames refer to us, once it has told us. */
  alias: number | undefined
  unreliableCounter: number
}

export class RoomInbox<Message> implements Machine<InboxInput<Message>, InboxEffect<Message>> {
  readonly #connectionId: string
  readonly #senders = new Map<string, SenderState<Message>>()
  readonly #former = new BoundedMap<string, SenderState<Message>>(FORMER_SENDERS_MAX)
  /** The streams that wait for a missing message, and since when. */
  readonly #stuck = new Map<IncomingStream<Message>, number>()
  #waitingBytes = 0
  #logGaps = 0
  #gapAtMs = -NEVER
  #isOnline = false
  #nowMs = 0
  #effects: InboxEffect<Message>[] = []

  constructor(connectionId: string) {
    this.#connectionId = connectionId
  }

  get wakeAtMs(): number | undefined {
    let next = NEVER
    for (const [stream, sinceMs] of this.#stuck) {
      next = Math.min(next, sinceMs + this.#maxWaitMs(stream, sinceMs))
    }

    return next === NEVER ? undefined : next
  }

  receive(input: InboxInput<Message>, nowMs: number): readonly InboxEffect<Message>[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#receive(input)

    return this.#effects
  }

  #receive(input: InboxInput<Message>): void {
    switch (input.kind) {
      case 'linkMessage':
        return this.#receiveByLink(input)
      case 'frame':
        return this.#receiveFrame(input)
      case 'unreadable':
        return this.#skipUnreadable(input)
      case 'unreliable':
        return this.#receiveUnreliable(input)
      case 'online':
        return this.#setOnline(input.isOnline)
      case 'logGap':
        this.#logGaps++
        this.#gapAtMs = this.#nowMs
        return
      case 'removed':
        return this.#remove(input.sender, input.isBlocked)
      case 'close':
        return this.#close()
      case 'wake':
        return this.#expire()
    }
  }

  // ---- senders ----------------------------------------------------------------------------------

  #sender(id: string): SenderState<Message> {
    const known = this.#senders.get(id) ?? this.#former.get(id)
    const sender = known ?? { streams: [], alias: undefined, unreliableCounter: 0 }

    this.#former.delete(id)
    this.#senders.set(id, sender)
    return sender
  }

  #stream(sender: string, index: number): IncomingStream<Message> {
    const { streams } = this.#sender(sender)
    streams[index] ??= new IncomingStream(sender)
    return streams[index]
  }

  #remove(id: string, isBlocked: boolean): void {
    if (!isBlocked && !this.#senders.has(id)) {
      return
    }

    const sender = this.#sender(id)
    for (const index of PRIORITIES.keys()) {
      const stream = this.#stream(id, index)
      if (isBlocked) {
        stream.start = 'anywhere'
      }

      while (this.#stuck.has(stream)) {
        this.#stopWaiting(stream)
      }
    }

    this.#senders.delete(id)
    this.#former.set(id, sender)
  }

  #close(): void {
    for (const id of [...this.#senders.keys()]) {
      this.#remove(id, false)
    }

    for (const stream of [...this.#former.values()].flatMap(({ streams }) => streams)) {
      stream.start = 'unknown'
    }

    // We will not see what is logged until our next join.
    this.#logGaps++
    this.#isOnline = false
  }

  // ---- arriving messages ------------------------------------------------------------------------

  #receiveByLink({ sender, position, message }: ReceivedByLink<Message>): void {
    const stream = this.#stream(sender, position.stream)
    const previous = position.kind === 'addressed' ? position.after : position.number - 1

    if (position.isFirst || stream.start === 'anywhere') {
      stream.next = Math.max(stream.next, previous + 1)
      stream.start = 'known'
    }

    if (position.kind === 'roomWide') {
      stream.linkThrough = Math.max(stream.linkThrough, position.number)
      this.#add(stream, { number: position.number, previous, source: 'link', message, cost: 0 })
    } else {
      this.#sender(sender).alias = position.alias
      stream.linkThrough = Math.max(stream.linkThrough, previous)
      stream.addressed.push({ after: previous, message, arrivedAtMs: this.#nowMs })
    }

    this.#drain(stream)
  }

  #receiveFrame(frame: ReceivedFrame<Message>): void {
    const { number, previous, message } = frame
    const stream = this.#stream(frame.sender, frame.stream)
    stream.logGaps = this.#logGaps

    const { alias } = this.#sender(frame.sender)
    const isNamed = frame.byLink.some((name) => name === alias || name === this.#connectionId)

    // A frame that names itself as its predecessor reports that its message is lost.
    const isLost = previous === number

    if (stream.start !== 'known') {
      // A lost message that was meant for us must not be skipped like those before our join.
      const through = isLost && isNamed ? number - 1 : previous
      stream.skipped = { from: stream.next, through }
      stream.next = Math.max(stream.next, through + 1)
      stream.start = 'known'
    } else if (number >= stream.skipped.from && number <= stream.skipped.through) {
      // The edge dropped this frame at first, and we took its successor for the first one.
      stream.skipped = { from: 0, through: 0 }
      this.#reportLoss(stream)
    }

    const isAwaited = isNamed && !isLost
    const cost = frame.bytes + FRAME_OVERHEAD_BYTES
    this.#add(stream, { number, previous, source: isAwaited ? 'awaited' : 'log', message, cost })
    this.#drain(stream)
    this.#enforceMemoryLimit()
  }

  #enforceMemoryLimit(): void {
    while (this.#waitingBytes > WAITING_BYTES_MAX && this.#stuck.size > 0) {
      const heaviest = [...this.#stuck.keys()].reduce((largest, stream) =>
        stream.waitingBytes > largest.waitingBytes ? stream : largest,
      )
      this.#stopWaiting(heaviest)
    }
  }

  /** If a message has arrived both ways, the copy from the link is the one that is kept. */
  #add(
    stream: IncomingStream<Message>,
    arrival: Omit<WaitingMessage<Message>, 'arrivedAtMs'>,
  ): void {
    const waiting = { ...arrival, arrivedAtMs: this.#nowMs }
    const known = stream.waitingByNumber.get(waiting.number)
    if (known === undefined) {
      this.#waitingBytes += waiting.cost
      stream.put(waiting)
      return
    }

    const isByLink = waiting.source === 'link'
    const chosen = isByLink ? waiting : known
    const duplicate = isByLink ? known : waiting

    this.#emit('repeat', duplicate.message)
    this.#waitingBytes += chosen.cost - known.cost
    stream.put({ ...chosen, previous: Math.min(known.previous, waiting.previous) })
  }

  #skipUnreadable({ sender, stream: index, number, isForUs }: UnreadableFrame): void {
    const stream = this.#stream(sender, index)
    const isBeforeOurJoin = !isForUs && stream.start !== 'known'
    if (isBeforeOurJoin || number < stream.next || stream.waitingByNumber.has(number)) {
      return
    }

    this.#reportLoss(stream)

    while (stream.head !== undefined && stream.head.number < number) {
      this.#stopWaiting(stream)
    }

    stream.next = Math.max(stream.next, number + 1)
    this.#drain(stream)
  }

  #receiveUnreliable({ sender: id, counter, message }: UnreliableFrame<Message>): void {
    const sender = this.#sender(id)
    this.#emit(counter > sender.unreliableCounter ? 'deliver' : 'repeat', message)
    sender.unreliableCounter = Math.max(sender.unreliableCounter, counter)
  }

  // ---- order ------------------------------------------------------------------------------------

  /** Delivers everything that no longer waits for an earlier message. */
  #drain(stream: IncomingStream<Message>): void {
    const nextBefore = stream.next

    for (let head = stream.head; head !== undefined; head = stream.head) {
      const isRepeat = head.number < stream.next
      const lacksPredecessor = head.previous >= stream.next
      const isCopyComing = head.source === 'awaited' && stream.linkThrough < head.number
      if (!isRepeat && (lacksPredecessor || isCopyComing)) {
        break
      }

      this.#takeHead(stream, head)
    }

    this.#deliverAddressed(stream)

    // The wait begins again whenever the stream makes progress.
    const isEmpty = stream.head === undefined && stream.addressed.length === 0
    const hasProgressed = stream.next !== nextBefore
    if (isEmpty) {
      this.#stuck.delete(stream)
    } else if (hasProgressed || !this.#stuck.has(stream)) {
      this.#stuck.set(stream, this.#nowMs)
    }
  }

  #takeHead(
    stream: IncomingStream<Message>,
    { number, source, message, cost }: WaitingMessage<Message>,
  ): void {
    stream.removeHead()
    this.#waitingBytes -= cost

    if (number < stream.next) {
      return this.#emit('repeat', message)
    }

    // The addressed messages that were sent before this one go first.
    stream.next = number
    this.#deliverAddressed(stream)
    stream.next++

    if (stream.start === 'unknown') {
      stream.start = 'known'
    }

    if (message !== undefined) {
      stream.lastDelivered = number
      this.#emit('deliver', message)
    } else if (source === 'awaited') {
      this.#reportLoss(stream)
    }
  }

  #deliverAddressed({ addressed, next, lastDelivered }: IncomingStream<Message>): void {
    let first = addressed.at(0)

    while (first !== undefined && first.after < next) {
      addressed.shift()
      this.#emit(first.after < lastDelivered ? 'overtaken' : 'deliver', first.message)
      first = addressed.at(0)
    }
  }

  #emit(kind: 'deliver' | 'repeat' | 'overtaken', message: Message | undefined): void {
    if (message !== undefined) {
      this.#effects.push({ kind, message })
    }
  }

  // ---- losses -----------------------------------------------------------------------------------

  /** Returns how long a stream waits for the message that holds it up. */
  #maxWaitMs(stream: IncomingStream<Message>, sinceMs: number): number {
    const { head } = stream
    const waitsOnlyForCopy = head?.source === 'awaited' && head.previous < stream.next
    if (waitsOnlyForCopy) {
      // A placeholder can stand for a message of many megabytes, which takes long to arrive. But
      // around a gap in the log, its sender may have seen us leave, and have dropped our copy.
      const isPlaceholder = head.message === undefined
      const mayBeDropped = sinceMs < this.#gapAtMs + LATE_WAIT_MS
      return isPlaceholder && !mayBeDropped ? LINK_TTL_MS : LATE_WAIT_MS
    }

    const hasLogMovedOn = head !== undefined && head.source !== 'link'
    const seemsLost = hasLogMovedOn || stream.logGaps < this.#logGaps
    return seemsLost && this.#isOnline ? LOST_WAIT_MS : LATE_WAIT_MS
  }

  #setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline
    for (const stream of this.#stuck.keys()) {
      this.#stuck.set(stream, this.#nowMs)
    }
  }

  #expire(): void {
    // A stream that stops at another gap is added to the map anew, so the loop returns to it.
    for (const [stream, sinceMs] of this.#stuck) {
      if (sinceMs + this.#maxWaitMs(stream, sinceMs) > this.#nowMs) {
        continue
      }

      this.#stopWaiting(stream)

      // The messages behind the next gap have been waiting too. If the clock started again for
      // each gap, a long outage would hold up the sender's new messages for minutes.
      const arrivedAtMs = Math.min(
        stream.head?.arrivedAtMs ?? NEVER,
        stream.addressed.at(0)?.arrivedAtMs ?? NEVER,
      )
      if (arrivedAtMs < NEVER) {
        this.#stuck.set(stream, Math.max(sinceMs, arrivedAtMs))
      }
    }
  }

  /** Skips whatever the first waiting message waits for. */
  #stopWaiting(stream: IncomingStream<Message>): void {
    const { head } = stream
    const firstAddressed = stream.addressed.at(0)
    const missingThrough = Math.min(head?.previous ?? NEVER, firstAddressed?.after ?? NEVER)

    if (missingThrough >= stream.next) {
      this.#reportLoss(stream)
      stream.next = missingThrough + 1
    } else {
      // The copies of the later frames would follow on the same link, so we give up on all of them.
      for (const number of stream.waitingByNumber.keys()) {
        stream.linkThrough = Math.max(stream.linkThrough, number)
      }
    }

    this.#stuck.delete(stream)
    this.#drain(stream)
  }

  #reportLoss({ sender, start }: IncomingStream<Message>): void {
    const isReported = this.#effects.some(
      (effect) => effect.kind === 'missed' && effect.sender === sender,
    )
    if (start !== 'anywhere' && !isReported) {
      this.#effects.push({ kind: 'missed', sender })
    }
  }
}
