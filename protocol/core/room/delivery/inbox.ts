// The receiving half of message delivery in a room (README.md), which is run by
// client/core/room/message-receiver.ts. It puts each sender's reliable messages in order, drops
// repeats, and reports losses. It sends nothing.
//
// A message to the whole room arrives as a *copy* over the sender's link, as a *frame* in the
// room's log, or both. A frame can be a mere placeholder that tells us to wait for the copy.
//
// A *sequence* is the messages of one sender and priority, which incoming-sequence.ts puts in
// order. This class limits how long a sequence waits for a missing message, and how much it holds
// meanwhile.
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
  ReceivedFrame,
  ReceivedFromLink,
  UnreadableFrame,
  UnreliableMessage,
} from './inbox-interface.ts'
import { IncomingSequence } from './incoming-sequence.ts'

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
 * Maximum size of the frames that wait for earlier messages. Beyond it, the sequence that holds
 * the most stops waiting.
 */
const WAITING_BYTES_MAX = 4 * MIB
/** Maximum number of departed senders whose counters we remember, to recognize their repeats. */
const FORMER_SENDERS_MAX = 4_096

interface SenderState<Message> {
  /** By priority. They are created on first use, because most senders use only one. */
  readonly sequences: IncomingSequence<Message>[]
  /** The number by which the sender's frames refer to us, once it has told us. */
  alias: number | undefined
  /** The highest counter of the sender's unreliable frames. Lower ones are repeats or late. */
  unreliableCounter: number
}

export class RoomInbox<Message> implements Machine<InboxInput<Message>, InboxEffect<Message>> {
  readonly #connectionId: string
  readonly #senders = new Map<string, SenderState<Message>>()
  readonly #formerSenders = new BoundedMap<string, SenderState<Message>>(FORMER_SENDERS_MAX)
  /** The sequences that wait for a missing message, and since when. */
  readonly #waitingSinceMs = new Map<IncomingSequence<Message>, number>()
  /** Counts the *outages*, in which we miss a part of the log: a `logGap`, or leaving the room. */
  #outageCount = 0
  /** Tells us whether there has been an outage since a sequence's last frame. */
  readonly #outageCountAtLastFrame = new WeakMap<IncomingSequence<Message>, number>()
  /** The time of the last `logGap`: we had reconnected, and found a part of the log missing. */
  #lastLogGapAtMs = Number.NEGATIVE_INFINITY
  #isOnline = false
  #nowMs = 0
  #effects: InboxEffect<Message>[] = []

  constructor(connectionId: string) {
    this.#connectionId = connectionId
  }

  get wakeAtMs(): number | undefined {
    let next = NEVER
    for (const [sequence, sinceMs] of this.#waitingSinceMs) {
      next = Math.min(next, sinceMs + this.#maxWaitMs(sequence, sinceMs))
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
        this.#outageCount++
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
    const sender = known ?? { sequences: [], alias: undefined, unreliableCounter: 0 }

    this.#formerSenders.delete(id)
    this.#senders.set(id, sender)
    return sender
  }

  #getOrCreateSequence(senderId: string, priorityIndex: number): IncomingSequence<Message> {
    const { sequences } = this.#getOrCreateSender(senderId)
    sequences[priorityIndex] ??= new IncomingSequence({
      emit: (kind, message) => this.#emit(kind, message),
      missed: () => this.#reportLoss(senderId),
    })

    return sequences[priorityIndex]
  }

  /** Empties the sender's sequences by skipping their gaps, and remembers only their counters. */
  #removeSender(id: string, { isBlocked }: { readonly isBlocked: boolean }): void {
    // A block must be recorded even for a sender from whom we have had nothing yet.
    const needsRecord = isBlocked || this.#senders.has(id)
    if (!needsRecord) {
      return
    }

    const sender = this.#getOrCreateSender(id)
    for (const priorityIndex of PRIORITIES.keys()) {
      const sequence = this.#getOrCreateSequence(id, priorityIndex)
      if (isBlocked) {
        // The sequence reports no losses until a later message tells it where to resume.
        sequence.restart({ isBlocked })
      }

      while (this.#waitingSinceMs.has(sequence)) {
        this.#skipGap(sequence)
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
    const allSequences = [...this.#formerSenders.values()].flatMap(({ sequences }) => sequences)
    for (const sequence of allSequences) {
      sequence.restart({ isBlocked: false })
    }

    // We will not see what is logged until our next join.
    this.#outageCount++
    this.#isOnline = false
  }

  // ---- arriving messages ------------------------------------------------------------------------

  #receiveByLink({ sender, position, message }: ReceivedFromLink<Message>): void {
    if (position.kind === 'addressed') {
      this.#getOrCreateSender(sender).alias = position.alias
    }

    const sequence = this.#getOrCreateSequence(sender, position.priorityIndex)
    sequence.addFromLink(position, message, this.#nowMs)
    this.#deliverReady(sequence)
  }

  #receiveFrame(frame: ReceivedFrame<Message>): void {
    // A frame lists the members that were also sent a copy. It names us by our connection id at
    // first, and by a short alias once the sender knows that we have learned that.
    const { alias } = this.#getOrCreateSender(frame.sender)
    const wasSentCopy = frame.copiedTo.some((name) => name === alias || name === this.#connectionId)

    const sequence = this.#getOrCreateSequence(frame.sender, frame.priorityIndex)
    this.#outageCountAtLastFrame.set(sequence, this.#outageCount)
    sequence.addFrame(frame, wasSentCopy, this.#nowMs)

    this.#deliverReady(sequence)
    this.#enforceMemoryLimit()
  }

  #enforceMemoryLimit(): void {
    let sequences = [...this.#waitingSinceMs.keys()]

    while (
      sequences.reduce((sum, sequence) => sum + sequence.waitingBytes, 0) > WAITING_BYTES_MAX
    ) {
      const heaviest = sequences.reduce((largest, sequence) =>
        sequence.waitingBytes > largest.waitingBytes ? sequence : largest,
      )

      this.#skipGap(heaviest)
      sequences = [...this.#waitingSinceMs.keys()]
    }
  }

  #skipUnreadable(frame: UnreadableFrame): void {
    const sequence = this.#getOrCreateSequence(frame.sender, frame.priorityIndex)
    const hasProgressed = sequence.skipUnreadable(frame.number, frame.isForUs)
    if (hasProgressed) {
      this.#waitingSinceMs.delete(sequence)
    }

    this.#deliverReady(sequence)
  }

  #receiveUnreliable({ sender, counter, message }: UnreliableMessage<Message>): void {
    const state = this.#getOrCreateSender(sender)
    this.#emit(counter > state.unreliableCounter ? 'deliver' : 'repeat', message)
    state.unreliableCounter = Math.max(state.unreliableCounter, counter)
  }

  /** Lets the sequence deliver what it can. Its wait begins again whenever it makes progress. */
  #deliverReady(sequence: IncomingSequence<Message>): void {
    const hasProgressed = sequence.deliverReady()

    if (sequence.isEmpty) {
      this.#waitingSinceMs.delete(sequence)
    } else if (hasProgressed || !this.#waitingSinceMs.has(sequence)) {
      this.#waitingSinceMs.set(sequence, this.#nowMs)
    }
  }

  /** A frame without content passes through its sequence too, but yields no effect. */
  #emit(kind: 'deliver' | 'repeat' | 'overtaken', message: Message | undefined): void {
    if (message !== undefined) {
      this.#effects.push({ kind, message })
    }
  }

  // ---- losses -----------------------------------------------------------------------------------
  //
  // A sequence with a gap in its numbers waits for a limited time. It then reports the loss and
  // moves on.

  /** Returns how long a sequence waits for the message that holds it up. */
  #maxWaitMs(sequence: IncomingSequence<Message>, sinceMs: number): number {
    const { missing } = sequence

    // We have the message's frame, with its content, and wait only for the copy that it promised.
    if (missing === 'copy') {
      return LATE_WAIT_MS
    }

    // The frame is a placeholder, so only the copy has the content.
    if (missing === 'onlyCopy') {
      // A placeholder can stand for many megabytes, so we wait as long as the link keeps trying.
      // After a recent log gap, however, the sender may have seen us leave and dropped our copy.
      const mayBeDropped = sinceMs < this.#lastLogGapAtMs + LATE_WAIT_MS
      return mayBeDropped ? LATE_WAIT_MS : LINK_TTL_MS
    }

    // Otherwise an earlier message is missing. It is probably lost if the log has already brought a
    // later one ('frame'), or if there has been an outage since the sequence's last frame.
    const hasHadOutage = this.#outageCount > (this.#outageCountAtLastFrame.get(sequence) ?? 0)
    const seemsLost = missing === 'frame' || hasHadOutage
    return seemsLost && this.#isOnline ? LOST_WAIT_MS : LATE_WAIT_MS
  }

  /** All waits begin again, because their length depends on whether we are online. */
  #setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline
    for (const sequence of this.#waitingSinceMs.keys()) {
      this.#waitingSinceMs.set(sequence, this.#nowMs)
    }
  }

  #skipOverdueGaps(): void {
    // If a sequence stops at another gap after `#skipGap`, it is added to the end of the map again,
    // so this loop visits it once more.
    for (const [sequence, sinceMs] of this.#waitingSinceMs) {
      if (sinceMs + this.#maxWaitMs(sequence, sinceMs) > this.#nowMs) {
        continue
      }

      this.#skipGap(sequence)

      // The messages behind the next gap have been waiting too. If the clock started again for
      // each gap, a long disconnection would hold up the sender's new messages for minutes.
      if (this.#waitingSinceMs.has(sequence)) {
        this.#waitingSinceMs.set(sequence, Math.max(sinceMs, sequence.oldestArrivalMs))
      }
    }
  }

  #skipGap(sequence: IncomingSequence<Message>): void {
    sequence.skipGap()
    this.#waitingSinceMs.delete(sequence)
    this.#deliverReady(sequence)
  }

  /** Emits `missed` at most once per input and sender. */
  #reportLoss(sender: string): void {
    const isAlreadyReported = this.#effects.some(
      (effect) => effect.kind === 'missed' && effect.sender === sender,
    )
    if (!isAlreadyReported) {
      this.#effects.push({ kind: 'missed', sender })
    }
  }
}
