// The receiving half of message delivery in a room (README.md), which is run by
// client/core/room/message-receiver.ts. It merges what arrives over links with what arrives through
// the room's *log*, the numbered sequence of frames that the edge forwards to all members. It puts
// each sender's reliable messages in order, drops repeats, and reports losses. It sends nothing.
//
// A sender numbers its *room-wide* messages, separately for each priority. Such a message arrives
// as a *copy* over the link, as a *frame* in the log, or both. An *addressed* message is for us
// alone, and names the room-wide message that it follows.
//
// A *stream* is the messages of one sender and priority, which incoming-stream.ts puts in order.
// This class limits how long a stream waits for a missing message, and how much it holds meanwhile.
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
import { IncomingStream } from './incoming-stream.ts'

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
  /** The streams that have had a frame since we last missed a part of the log, if we ever have. */
  #heardSinceLogGap: WeakSet<IncomingStream<Message>> | undefined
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
        this.#heardSinceLogGap = new WeakSet()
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
    streams[index] ??= new IncomingStream({
      emit: (kind, message) => this.#emit(kind, message),
      missed: () => this.#reportLoss(sender),
    })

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
        stream.restart('blocked')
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
      stream.restart('unknown')
    }

    // We will not see what is logged until our next join.
    this.#heardSinceLogGap = new WeakSet()
    this.#isOnline = false
  }

  // ---- arriving messages ------------------------------------------------------------------------

  #receiveByLink({ sender, position, message }: ReceivedByLink<Message>): void {
    if (position.kind === 'addressed') {
      this.#getOrCreateSender(sender).alias = position.alias
    }

    const stream = this.#getOrCreateStream(sender, position.stream)
    stream.addFromLink(position, message, this.#nowMs)
    this.#deliverReady(stream)
  }

  #receiveFrame(frame: ReceivedFrame<Message>): void {
    // A frame lists the members to whom the sender has sent a copy over the link.
    const { alias } = this.#getOrCreateSender(frame.sender)
    const namesUs = frame.byLink.some((name) => name === alias || name === this.#connectionId)

    const stream = this.#getOrCreateStream(frame.sender, frame.stream)
    this.#heardSinceLogGap?.add(stream)
    stream.addFrame(frame, namesUs, this.#nowMs)

    this.#deliverReady(stream)
    this.#enforceMemoryLimit()
  }

  #enforceMemoryLimit(): void {
    let streams = [...this.#waitingSinceMs.keys()]

    while (streams.reduce((sum, stream) => sum + stream.waitingBytes, 0) > WAITING_BYTES_MAX) {
      const heaviest = streams.reduce((largest, stream) =>
        stream.waitingBytes > largest.waitingBytes ? stream : largest,
      )

      this.#skipGap(heaviest)
      streams = [...this.#waitingSinceMs.keys()]
    }
  }

  #skipUnreadable(frame: UnreadableFrame): void {
    const stream = this.#getOrCreateStream(frame.sender, frame.stream)
    const hasEndedWait = stream.skipUnreadable(frame.number, frame.isForUs)
    if (hasEndedWait) {
      this.#waitingSinceMs.delete(stream)
    }

    this.#deliverReady(stream)
  }

  #receiveUnreliable({ sender, counter, message }: UnreliableFrame<Message>): void {
    const state = this.#getOrCreateSender(sender)
    this.#emit(counter > state.unreliableCounter ? 'deliver' : 'repeat', message)
    state.unreliableCounter = Math.max(state.unreliableCounter, counter)
  }

  /** Lets the stream deliver what it can. Its wait begins again whenever it makes progress. */
  #deliverReady(stream: IncomingStream<Message>): void {
    const hasProgressed = stream.deliverReady()

    if (stream.isEmpty) {
      this.#waitingSinceMs.delete(stream)
    } else if (hasProgressed || !this.#waitingSinceMs.has(stream)) {
      this.#waitingSinceMs.set(stream, this.#nowMs)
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
    if (stream.lacksOnlyCopy) {
      // A frame without content can stand for a message of many megabytes, so we normally wait as
      // long as the link would keep trying. If we have recently missed a part of the log, however,
      // the sender may have seen us leave and dropped our copy, so we use the shorter wait.
      const mayBeDropped = sinceMs < this.#lastLogGapAtMs + LATE_WAIT_MS
      return head?.message === undefined && !mayBeDropped ? LINK_TTL_MS : LATE_WAIT_MS
    }

    // If the log has a later frame of this stream, or has had a gap since the last one, it has
    // probably lost the missing message.
    const hasLogMovedOn = head !== undefined && head.source !== 'link'
    const hasHadGap = this.#heardSinceLogGap !== undefined && !this.#heardSinceLogGap.has(stream)
    const seemsLost = hasLogMovedOn || hasHadGap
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
      if (this.#waitingSinceMs.has(stream)) {
        this.#waitingSinceMs.set(stream, Math.max(sinceMs, stream.frontArrivedAtMs))
      }
    }
  }

  #skipGap(stream: IncomingStream<Message>): void {
    stream.skipGap()
    this.#waitingSinceMs.delete(stream)
    this.#deliverReady(stream)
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
