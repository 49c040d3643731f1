// The receiving half of message delivery in a room (README.md), which is run by
// client/core/room/message-delivery.ts. It merges what arrives over links with what arrives through
// the room's *log*, the numbered sequence of frames that the edge forwards to all members. It puts
// each sender's reliable messages in order, drops repeats, and reports losses. It sends nothing.
//
// A sender numbers its *room-wide* messages, separately for each priority. Such a message arrives
// as a *copy* over the link, as a *frame* in the log, or both. An *addressed* message is for us
// alone, and names the room-wide message that it follows.
//
// A *stream* is the messages of one sender and priority (incoming-stream.ts). A *placeholder* is a
// frame without content, for a message that travels only over links.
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
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { MIB, NEVER } from '../../base/units.ts'
import { LINK_TTL_MS } from '../../link/limits.ts'
import type {
  InboxEffect,
  InboxInput,
  ReceivedByLink,
  ReceivedFrame,
  UnreadableFrame,
  UnreliableFrame,
} from './inbox-interface.ts'
import { IncomingStream, type WaitingMessage } from './incoming-stream.ts'
import { isLossReport } from './messages.ts'

export type { InboxEffect, InboxInput } from './inbox-interface.ts'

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

interface SenderState<Message> {
  /** By priority. They are created on first use, because most senders use only one. */
  readonly streams: IncomingStream<Message>[]
  /** The number by which the sender's frames refer to us, once it has told us. */
  alias: number | undefined
  /** The highest counter of the sender's unreliable frames. Lower ones are repeats or late. */
  unreliableCounter: number
}

export class RoomInbox<Message> implements Machine<InboxInput<Message>, InboxEffect<Message>> {
  readonly #connectionId: string
  readonly #senders = new Map<string, SenderState<Message>>()
  readonly #formerSenders = new BoundedMap<string, SenderState<Message>>(FORMER_SENDERS_MAX)
  /** The streams that wait for a missing message, and since when. */
  readonly #waitingSinceMs = new Map<IncomingStream<Message>, number>()
  #waitingBytes = 0
  /** How often we have missed a part of the log, and when that last happened. */
  #logGapCount = 0
  #lastLogGapAtMs = -NEVER
  #isOnline = false
  #nowMs = 0
  #effects: InboxEffect<Message>[] = []

  constructor(connectionId: string) {
    this.#connectionId = connectionId
  }

  get wakeAtMs(): number | undefined {
    let next = NEVER
    for (const [stream, sinceMs] of this.#waitingSinceMs) {
      next = Math.min(next, sinceMs + this.#maxWaitMs(stream, sinceMs))
    }

    return next === NEVER ? undefined : next
  }

  receive(input: InboxInput<Message>, nowMs: number): readonly InboxEffect<Message>[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#dispatch(input)

    return this.#effects
  }

  #dispatch(input: InboxInput<Message>): void {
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
        this.#logGapCount++
        this.#lastLogGapAtMs = this.#nowMs
        return
      case 'removed':
        return this.#removeSender(input.sender, input)
      case 'close':
        return this.#close()
      case 'wake':
        return this.#skipOverdueGaps()
    }
  }

  // ---- senders ----------------------------------------------------------------------------------

  /** Returns the state of a sender, which is revived if it had left, and created if it is new. */
  #getOrCreateSender(id: string): SenderState<Message> {
    const known = this.#senders.get(id) ?? this.#formerSenders.get(id)
    const sender = known ?? { streams: [], alias: undefined, unreliableCounter: 0 }

    this.#formerSenders.delete(id)
    this.#senders.set(id, sender)
    return sender
  }

  #getOrCreateStream(sender: string, index: number): IncomingStream<Message> {
    const { streams } = this.#getOrCreateSender(sender)
    streams[index] ??= new IncomingStream(sender)
    return streams[index]
  }

  /** Delivers whatever the sender's streams still hold, and remembers only their counters. */
  #removeSender(id: string, { isBlocked }: { readonly isBlocked: boolean }): void {
    // A block must be recorded even for a sender from whom we have had nothing yet.
    const hasWork = isBlocked || this.#senders.has(id)
    if (!hasWork) {
      return
    }

    const sender = this.#getOrCreateSender(id)
    for (const index of PRIORITIES.keys()) {
      const stream = this.#getOrCreateStream(id, index)
      if (isBlocked) {
        stream.start = 'blocked'
      }

      while (this.#waitingSinceMs.has(stream)) {
        this.#skipGap(stream)
      }
    }

    this.#senders.delete(id)
    this.#formerSenders.set(id, sender)
  }

  #close(): void {
    for (const id of [...this.#senders.keys()]) {
      this.#removeSender(id, { isBlocked: false })
    }

    // If we join again, we must find out anew at which number each sender's messages to us begin.
    const allStreams = [...this.#formerSenders.values()].flatMap(({ streams }) => streams)
    for (const stream of allStreams) {
      stream.start = 'unknown'
    }

    // We will not see what is logged until our next join.
    this.#logGapCount++
    this.#isOnline = false
  }

  // ---- arriving messages ------------------------------------------------------------------------
  //
  // Each reliable message is first added to its stream, and then delivered if its turn has come.
  // A stream's `next` is the number that it expects next, and its `head` is the waiting room-wide
  // message with the lowest number. A message's `previous` must be delivered before it.

  #receiveByLink({ sender, position, message }: ReceivedByLink<Message>): void {
    const stream = this.#getOrCreateStream(sender, position.stream)

    if (position.kind === 'roomWide') {
      const { number, isFirst } = position
      const previous = number - 1
      stream.startAfterIfFirst(previous, isFirst)
      stream.highestByLink = Math.max(stream.highestByLink, number)
      this.#addWaiting(stream, { number, previous, source: 'link', message, cost: 0 })
    } else {
      const { after, isFirst, alias } = position
      stream.startAfterIfFirst(after, isFirst)
      stream.highestByLink = Math.max(stream.highestByLink, after)
      stream.addressed.push({ after, message, arrivedAtMs: this.#nowMs })
      this.#getOrCreateSender(sender).alias = alias
    }

    this.#deliverReady(stream)
  }

  /** Handles a message from the log. */
  #receiveFrame(frame: ReceivedFrame<Message>): void {
    const { number, previous, message } = frame
    const stream = this.#getOrCreateStream(frame.sender, frame.stream)
    stream.logGapsAtLastFrame = this.#logGapCount

    // A frame lists the members to whom the sender has sent a copy over the link. A sender that has
    // given up on a message appends a *loss report* in its place.
    const { alias } = this.#getOrCreateSender(frame.sender)
    const isCopySentToUs = frame.byLink.some(
      (name) => name === alias || name === this.#connectionId,
    )
    const isLost = isLossReport(frame)
    const wasSkipped = number >= stream.skipped.from && number <= stream.skipped.through

    if (stream.start !== 'known') {
      // This is the first frame that we see, so the earlier numbers are from before our join, and
      // we skip them. If this frame reports a loss that concerns us, we stop just before it, so
      // that the application hears of that loss.
      const through = isLost && isCopySentToUs ? number - 1 : previous
      stream.skipped = { from: stream.next, through }
      stream.next = Math.max(stream.next, through + 1)
      stream.start = 'known'
    } else if (wasSkipped) {
      // We had skipped this number as being from before our join. In fact the edge had dropped the
      // frame, and its sender has now appended it again. It is too late to deliver it in order.
      stream.skipped = { from: 0, through: 0 }
      this.#reportLoss(stream)
    }

    const mustAwaitCopy = isCopySentToUs && !isLost
    const cost = frame.bytes + FRAME_OVERHEAD_BYTES
    this.#addWaiting(stream, {
      number,
      previous,
      source: mustAwaitCopy ? 'awaitsCopy' : 'log',
      message,
      cost,
    })
    this.#deliverReady(stream)
    this.#enforceMemoryLimit()
  }

  #enforceMemoryLimit(): void {
    while (this.#waitingBytes > WAITING_BYTES_MAX && this.#waitingSinceMs.size > 0) {
      const heaviest = [...this.#waitingSinceMs.keys()].reduce((largest, stream) =>
        stream.waitingBytes > largest.waitingBytes ? stream : largest,
      )
      this.#skipGap(heaviest)
    }
  }

  /**
   * Adds a message to those that wait in its stream. If it has arrived both over the link and
   * through the log, we keep the copy from the link, and report the other as a repeat.
   */
  #addWaiting(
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

  /** Reports a frame that we cannot decrypt as lost, and moves its stream past it. */
  #skipUnreadable(frame: UnreadableFrame): void {
    const { number, isForUs } = frame
    const stream = this.#getOrCreateStream(frame.sender, frame.stream)
    const isBeforeOurJoin = !isForUs && stream.start !== 'known'
    const isAlreadyHandled = number < stream.next || stream.waitingByNumber.has(number)
    if (isBeforeOurJoin || isAlreadyHandled) {
      return
    }

    this.#reportLoss(stream)

    while (stream.head !== undefined && stream.head.number < number) {
      this.#skipGap(stream)
    }

    stream.next = Math.max(stream.next, number + 1)
    this.#deliverReady(stream)
  }

  #receiveUnreliable({ sender, counter, message }: UnreliableFrame<Message>): void {
    const state = this.#getOrCreateSender(sender)
    this.#emit(counter > state.unreliableCounter ? 'deliver' : 'repeat', message)
    state.unreliableCounter = Math.max(state.unreliableCounter, counter)
  }

  // ---- order ------------------------------------------------------------------------------------

  /** Delivers everything that no longer waits for an earlier message. */
  #deliverReady(stream: IncomingStream<Message>): void {
    const nextBefore = stream.next

    for (let head = stream.head; head !== undefined; head = stream.head) {
      const isRepeat = head.number < stream.next
      const lacksPredecessor = head.previous >= stream.next
      // The frame has told us to wait for the copy, and the link has not reached that number yet.
      const isCopyComing = head.source === 'awaitsCopy' && stream.highestByLink < head.number
      const mustWait = lacksPredecessor || isCopyComing
      if (mustWait && !isRepeat) {
        break
      }

      this.#deliverHead(stream, head)
    }

    this.#deliverAddressed(stream)

    // The wait begins again whenever the stream makes progress.
    const isEmpty = stream.head === undefined && stream.addressed.length === 0
    const hasProgressed = stream.next !== nextBefore
    if (isEmpty) {
      this.#waitingSinceMs.delete(stream)
    } else if (hasProgressed || !this.#waitingSinceMs.has(stream)) {
      this.#waitingSinceMs.set(stream, this.#nowMs)
    }
  }

  #deliverHead(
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
    } else if (source === 'awaitsCopy') {
      // We have only the placeholder, and the copy that it promised will not come.
      this.#reportLoss(stream)
    }
  }

  /**
   * Delivers the addressed messages whose preceding room-wide messages are done. One that has come
   * too late to be delivered in order is reported as `overtaken`.
   */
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
  //
  // A stream that lacks a message waits for a limited time. It then reports the loss and moves on.

  /** Returns how long a stream waits for the message that holds it up. */
  #maxWaitMs(stream: IncomingStream<Message>, sinceMs: number): number {
    const { head } = stream
    const waitsOnlyForCopy = head?.source === 'awaitsCopy' && head.previous < stream.next
    if (waitsOnlyForCopy) {
      // A placeholder can stand for a message of many megabytes, so we normally wait as long as the
      // link would keep trying. If we have recently missed a part of the log, however, the sender
      // may have seen us leave and dropped our copy, so we use the shorter wait.
      const isPlaceholder = head.message === undefined
      const mayBeDropped = sinceMs < this.#lastLogGapAtMs + LATE_WAIT_MS
      return isPlaceholder && !mayBeDropped ? LINK_TTL_MS : LATE_WAIT_MS
    }

    // If the log has a later frame of this stream, or has had a gap since the last one, it has
    // probably lost the missing message.
    const hasLogMovedOn = head !== undefined && head.source !== 'link'
    const seemsLost = hasLogMovedOn || stream.logGapsAtLastFrame < this.#logGapCount
    return seemsLost && this.#isOnline ? LOST_WAIT_MS : LATE_WAIT_MS
  }

  /** All waits begin again, because their length depends on whether we are online. */
  #setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline
    for (const stream of this.#waitingSinceMs.keys()) {
      this.#waitingSinceMs.set(stream, this.#nowMs)
    }
  }

  #skipOverdueGaps(): void {
    // If a stream stops at another gap after `#skipGap`, it is added to the end of the map again,
    // so this loop visits it once more.
    for (const [stream, sinceMs] of this.#waitingSinceMs) {
      if (sinceMs + this.#maxWaitMs(stream, sinceMs) > this.#nowMs) {
        continue
      }

      this.#skipGap(stream)

      // The messages behind the next gap have been waiting too. If the clock started again for
      // each gap, a long outage would hold up the sender's new messages for minutes.
      const arrivedAtMs = Math.min(
        stream.head?.arrivedAtMs ?? NEVER,
        stream.addressed.at(0)?.arrivedAtMs ?? NEVER,
      )
      if (arrivedAtMs < NEVER) {
        this.#waitingSinceMs.set(stream, Math.max(sinceMs, arrivedAtMs))
      }
    }
  }

  /** Skips whatever the first waiting message waits for. */
  #skipGap(stream: IncomingStream<Message>): void {
    const { head } = stream
    const firstAddressed = stream.addressed.at(0)
    const missingThrough = Math.min(head?.previous ?? NEVER, firstAddressed?.after ?? NEVER)

    // The stream lacks either an earlier message, or only the copy of the first waiting one.
    const lacksEarlierMessage = missingThrough >= stream.next
    if (lacksEarlierMessage) {
      this.#reportLoss(stream)
      stream.next = missingThrough + 1
    } else {
      // We stop waiting for the copy. The copies of the later frames would come after it on the
      // same link, so we stop waiting for those too, by treating the link as having passed all of
      // them.
      for (const number of stream.waitingByNumber.keys()) {
        stream.highestByLink = Math.max(stream.highestByLink, number)
      }
    }

    this.#waitingSinceMs.delete(stream)
    this.#deliverReady(stream)
  }

  /** Emits `missed` at most once per input and sender, and never for a sender that we blocked. */
  #reportLoss({ sender, start }: IncomingStream<Message>): void {
    const isAlreadyReported = this.#effects.some(
      (effect) => effect.kind === 'missed' && effect.sender === sender,
    )
    if (start !== 'blocked' && !isAlreadyReported) {
      this.#effects.push({ kind: 'missed', sender })
    }
  }
}
