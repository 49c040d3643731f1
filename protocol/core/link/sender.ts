// The sending side of one lane. It splits messages into fragments, and retains them until they are
// acknowledged.
//
// A *lane* is one ordered sequence of messages within a link. It sends on one *path* at a time, the
// direct connection or the relay. Each frame carries the link's `epoch`, by which the receiver
// notices that we have restarted.
//
// After every input, the link (machine.ts) calls `setPath`, then `resend` for retransmissions, and
// then `nextFragment` for new data. The receiver's *window* limits the unacknowledged bytes, and
// `windowBytesMax` lowers it further if a third peer with small buffers relays the link.

import { hasPassed } from '../base/deadlines.ts'
import type { DropReason } from '../base/drops.ts'
import { type Priority, PriorityQueue, type PrioritySettings } from '../base/priority-queue.ts'
import { Queue } from '../base/queue.ts'
import type { PathName } from '../base/traffic.ts'
import { NO_BYTES } from '../base/units.ts'
import type { Lane, LinkDataFrame } from '../wire/frames.ts'
import { FRAGMENT_BYTES_MAX, LINK_OVERHEAD_BYTES, LINK_WINDOW_BYTES } from './limits.ts'
import { ResendTimer } from './resend-timer.ts'

/**
 * Number of fragments that are resent after a timeout. It is small so as not to overload a bad
 * path.
 */
const RESEND_FRAGMENTS = 8

/**
 * Lets the sender of a message hold back its fragments, for example to limit its rate. It returns
 * true if a fragment of this size may be sent now. After it has returned false, its owner must wake
 * the link when the answer changes. A message that is held back stays in its queue, so its order,
 * timeout and cancellation work as usual.
 */
export type Gate = (bytes: number) => boolean

export interface OutgoingMessage {
  /** Identifies the message. It is passed back to the host with the message's outcome. */
  readonly sendId: number
  readonly data: Uint8Array
  readonly deadlineMs: number
  readonly priority: Priority
  readonly gate?: Gate | undefined
  /** The room whose content this is, if any. See `withdraw`. */
  readonly room?: string | undefined
  /** How many bytes of the message have been put into fragments so far. */
  sentBytes: number
  /** True after a timeout or a cancellation. A partly sent message is still sent in full. */
  isGivenUp: boolean
}

interface Fragment {
  readonly seq: number
  /** Empty once its message is withdrawn. */
  bytes: Uint8Array
  readonly message: OutgoingMessage
  /** Whether the fragment begins its message, and whether it ends it. */
  first: boolean
  last: boolean
  /** When and on which path it was last sent. */
  sentAtMs: number
  via: PathName
  /**
   * True if the fragment was resent, in which case its acknowledgement is not a valid round-trip
   * sample (Karn's algorithm).
   */
  wasResent: boolean
}

/**
 * Loss recovery starts with a timeout, and resends the oldest fragments in batches. Each time a
 * batch is acknowledged, the next one is twice as large. It ends once the receiver has caught up.
 *
 * For example, fragments 0 to 39 time out, and we resend 0 to 7. If the peer acknowledges exactly
 * these, we resend 8 to 23. If it acknowledges more, it had the later ones, and recovery ends.
 */
interface Recovery {
  /** All fragments before this sequence number have been resent. */
  resentUntil: number
  /** The number of fragments in the next batch. */
  batchSize: number
  /**
   * True if the next batch of fragments should be resent now, either after a timeout or because the
   * previous batch was acknowledged.
   */
  isDue: boolean
}

export interface AcknowledgedMessage {
  readonly message: OutgoingMessage
  /** The sequence number of the message's last fragment. */
  readonly seq: number
  readonly via: PathName
}

/** A measured round trip, and the path that it took. */
interface RoundTrip {
  readonly ms: number
  readonly via: PathName
}

export interface AckResult {
  readonly acknowledged: AcknowledgedMessage[]
  readonly roundTrip?: RoundTrip | undefined
  readonly drop?: DropReason
}

export class SendingLane {
  readonly lane: Lane
  readonly #epoch: number
  readonly #queue: PriorityQueue<OutgoingMessage>
  /** The fragments that have been sent and not acknowledged, oldest first. */
  readonly inFlight = new Queue<Fragment>()
  /**
   * Tells us when to resend. The callback selects the longest timeout for stream data on the direct
   * path. A data channel is reliable, so overdue data is almost always stuck in a queue, which
   * resending would only make longer.
   */
  readonly timer = new ResendTimer(() => this.lane === 'streams' && this.#path === 'direct')
  /** The path on which we send. */
  #path: PathName | undefined
  #bytesInFlight = 0
  #nextSeq = 0
  /** The window that the receiver has advertised. */
  #peerWindowBytes = LINK_WINDOW_BYTES
  #recovery: Recovery | undefined
  /**
   * The earliest deadline of any message. It can be too early, because it is not updated when a
   * message is acknowledged.
   */
  #earliestDeadlineMs = Number.POSITIVE_INFINITY

  constructor(lane: Lane, epoch: number, settings?: PrioritySettings) {
    this.#queue = new PriorityQueue(settings)
    this.lane = lane
    this.#epoch = epoch
  }

  get #oldestUnackedSeq(): number {
    return this.inFlight.at(0)?.seq ?? this.#nextSeq
  }

  get waitingMessages(): number {
    return this.#queue.length
  }

  queueDepth(priority: Priority): number {
    return this.#queue.lengthOf(priority)
  }

  get bytesInFlight(): number {
    return this.#bytesInFlight
  }

  // ---- sending and acknowledgements -------------------------------------------------------------

  push(message: OutgoingMessage): void {
    this.#queue.push(message)
    this.#earliestDeadlineMs = Math.min(this.#earliestDeadlineMs, message.deadlineMs)
  }

  /**
   * Returns the next fragment that fits into the window. If nothing is in flight, one fragment is
   * always allowed, as a probe for whether the window has reopened.
   */
  nextFragment(via: PathName, windowBytesMax: number, nowMs: number): LinkDataFrame | undefined {
    const message = this.#queue.first()
    if (message === undefined) {
      return undefined
    }

    const bytes = message.data.subarray(message.sentBytes, message.sentBytes + FRAGMENT_BYTES_MAX)
    const overheadBytes = (this.inFlight.length + 1) * LINK_OVERHEAD_BYTES
    const neededBytes = this.#bytesInFlight + bytes.length + overheadBytes
    const exceedsWindow = neededBytes > Math.min(this.#peerWindowBytes, windowBytesMax)
    if (exceedsWindow && this.inFlight.length > 0) {
      return undefined
    }

    if (message.gate?.(bytes.length) === false) {
      return undefined
    }

    const first = message.sentBytes === 0
    message.sentBytes += bytes.length

    const last = message.sentBytes === message.data.length
    if (last) {
      this.#queue.shift()
    }

    const seq = this.#nextSeq++
    const fragment = { seq, first, last, bytes, message, sentAtMs: nowMs, via, wasResent: false }
    this.inFlight.push(fragment)
    this.#bytesInFlight += bytes.length
    this.timer.start(nowMs)

    return this.#toFrame(fragment)
  }

  /** Handles an acknowledgement of all fragments before `ackedUntil`. */
  acknowledge(ackedUntil: number, windowBytes: number, nowMs: number): AckResult {
    if (ackedUntil > this.#nextSeq) {
      // The peer acknowledges a fragment that was never sent.
      return { acknowledged: [], drop: 'unexpected' }
    }

    if (ackedUntil < this.#oldestUnackedSeq) {
      // A later acknowledgement arrived first, so this window is outdated.
      return { acknowledged: [] }
    }

    this.#peerWindowBytes = Math.min(windowBytes, LINK_WINDOW_BYTES)

    const hasProgressed = ackedUntil > this.#oldestUnackedSeq
    const acknowledged: AcknowledgedMessage[] = []
    let roundTrip: RoundTrip | undefined

    while (this.#oldestUnackedSeq < ackedUntil) {
      const fragment = this.inFlight.shift() as Fragment
      this.#bytesInFlight -= fragment.bytes.length

      if (!fragment.wasResent) {
        roundTrip = { ms: nowMs - fragment.sentAtMs, via: fragment.via }
      }

      if (fragment.last) {
        acknowledged.push({ message: fragment.message, seq: fragment.seq, via: fragment.via })
      }
    }

    // Only a measured round trip shortens the timeout, so a slow path keeps its longer one.
    if (roundTrip !== undefined) {
      this.timer.addSample(roundTrip.ms)
    }

    if (hasProgressed) {
      this.#handleProgress(ackedUntil, nowMs)
    }

    return { acknowledged, roundTrip }
  }

  // ---- resending --------------------------------------------------------------------------------
  //
  // After a timeout, the oldest fragments are resent in batches. After a change of path, all of
  // them are resent.

  /** Returns the fragments to resend now, after a timeout or during loss recovery. */
  resend(
    via: PathName,
    roundTripMs: number,
    windowBytesMax: number,
    nowMs: number,
  ): LinkDataFrame[] {
    if (hasPassed(this.timer.dueAtMs, nowMs)) {
      this.timer.backOff(roundTripMs, nowMs)
      this.#recovery = {
        resentUntil: this.#oldestUnackedSeq,
        batchSize: RESEND_FRAGMENTS,
        isDue: true,
      }
    }

    const recovery = this.#recovery
    if (recovery?.isDue !== true) {
      return []
    }

    const firstIndex = recovery.resentUntil - this.#oldestUnackedSeq
    const frames: LinkDataFrame[] = []
    let bytes = 0

    while (frames.length < recovery.batchSize) {
      const fragment = this.inFlight.at(firstIndex + frames.length)
      if (fragment === undefined || bytes + fragment.bytes.length > windowBytesMax) {
        break
      }

      bytes += fragment.bytes.length
      frames.push(this.#retransmit(fragment, via, nowMs))
    }

    recovery.isDue = false
    recovery.resentUntil += frames.length

    // Recovery normally ends in `#handleProgress`, when an acknowledgement goes beyond what we have
    // resent. With a small window that never happens, because each batch resends everything in
    // flight. Recovery would then go on and send every new fragment twice, so we end it here.
    const isSmallWindow = windowBytesMax < LINK_WINDOW_BYTES
    const hasResentAll = recovery.resentUntil === this.#nextSeq
    if (isSmallWindow && hasResentAll) {
      this.#recovery = undefined
    }

    return frames
  }

  /**
   * If the path has changed, returns all unacknowledged fragments for resending. `via` is undefined
   * while there is no path, which stops the timer.
   */
  setPath(via: PathName | undefined, windowBytesMax: number, nowMs: number): LinkDataFrame[] {
    if (via !== undefined && via === this.#path) {
      return []
    }

    this.#path = via
    this.#recovery = undefined
    this.timer.stop()

    if (via === undefined || this.inFlight.length === 0) {
      return []
    }

    this.timer.reset()

    // If they are too many for the new path, we handle them like fragments that have just timed
    // out, so that `resend` sends them in batches.
    if (this.#bytesInFlight > windowBytesMax) {
      this.timer.dueAtMs = nowMs
      return []
    }

    this.timer.start(nowMs)
    return [...this.inFlight].map((fragment) => this.#retransmit(fragment, via, nowMs))
  }

  /**
   * Restarts the timer. Once a resent batch is acknowledged, ends recovery or doubles the batch.
   */
  #handleProgress(ackedUntil: number, nowMs: number): void {
    this.timer.stop()
    if (this.inFlight.length > 0) {
      this.timer.start(nowMs)
    }

    const recovery = this.#recovery
    if (recovery === undefined || ackedUntil < recovery.resentUntil) {
      return
    }

    if (ackedUntil > recovery.resentUntil || this.inFlight.length === 0) {
      this.#recovery = undefined // The receiver already had the following fragments.
    } else {
      recovery.batchSize *= 2
      recovery.isDue = true
    }
  }

  #retransmit(fragment: Fragment, via: PathName, nowMs: number): LinkDataFrame {
    fragment.via = via
    fragment.sentAtMs = nowMs

    return this.duplicate(fragment)
  }

  /**
   * Returns another frame for a fragment that is in flight, and marks it as resent. redundancy.ts
   * also calls this, to send a critical message over the other path too.
   */
  duplicate(fragment: Fragment): LinkDataFrame {
    fragment.wasResent = true
    return this.#toFrame(fragment)
  }

  #toFrame({ seq, first, last, bytes }: Fragment): LinkDataFrame {
    return {
      kind: 'linkData',
      epoch: this.#epoch,
      lane: this.lane,
      first,
      last,
      seq,
      base: this.#oldestUnackedSeq, // Tells the receiver not to wait for anything older.
      fragment: bytes,
    }
  }

  // ---- giving up on messages --------------------------------------------------------------------

  /**
   * Abandons all pending messages and returns them. Their sequence numbers are never reused, and
   * the receiver skips them when it gets our next frame.
   */
  abandon(): OutgoingMessage[] {
    const messages = this.#pendingMessages()
    this.#queue.clear()
    this.inFlight.clear()
    this.#bytesInFlight = 0
    this.timer.stop()
    this.timer.reset()
    this.#recovery = undefined
    this.#earliestDeadlineMs = Number.POSITIVE_INFINITY

    return messages
  }

  /**
   * Makes sure that no more bytes of these rooms' messages are sent, even of those that were given
   * up earlier. Returns the ones that were still pending.
   *
   * The receiver waits for every sequence number, so the fragments in flight stay, but become
   * empty. Such a fragment makes the receiver discard what it has of the message.
   */
  withdraw(rooms: readonly (string | undefined)[]): OutgoingMessage[] {
    const isWithdrawn = ({ room }: OutgoingMessage) => rooms.includes(room)
    const messages = this.#pendingMessages().filter(isWithdrawn)
    this.#queue.retain((message) => !isWithdrawn(message))

    for (const fragment of this.inFlight) {
      if (isWithdrawn(fragment.message)) {
        this.#bytesInFlight -= fragment.bytes.length
        fragment.message.isGivenUp = true
        fragment.bytes = NO_BYTES
        fragment.first = false
        fragment.last = false
      }
    }

    return messages
  }

  /**
   * Returns the messages that have just timed out. An expired message is removed from the queue,
   * unless part of it has already been sent.
   */
  expire(nowMs: number): OutgoingMessage[] {
    if (nowMs < this.#earliestDeadlineMs) {
      return []
    }

    const overdue: OutgoingMessage[] = []
    this.#earliestDeadlineMs = Number.POSITIVE_INFINITY

    for (const message of this.#pendingMessages()) {
      if (message.deadlineMs <= nowMs) {
        message.isGivenUp = true
        overdue.push(message)
      } else {
        this.#earliestDeadlineMs = Math.min(this.#earliestDeadlineMs, message.deadlineMs)
      }
    }

    if (overdue.length > 0) {
      this.#dropGivenUp()
    }

    return overdue
  }

  /** Gives up on a message without reporting an outcome. */
  cancel(sendId: number): void {
    const message = this.#pendingMessages().find((pending) => pending.sendId === sendId)
    if (message !== undefined) {
      message.isGivenUp = true
      this.#dropGivenUp()
    }
  }

  /** Returns when to call `expire`. The time may be early, but is never late. */
  nextDeadlineMs(): number | undefined {
    const hasMessages = this.inFlight.length > 0 || this.#queue.length > 0
    return hasMessages && Number.isFinite(this.#earliestDeadlineMs)
      ? this.#earliestDeadlineMs
      : undefined
  }

  #dropGivenUp(): void {
    this.#queue.retain((message) => !message.isGivenUp || message.sentBytes > 0)
  }

  /**
   * Returns the messages that are neither acknowledged nor given up, in sending order. One message
   * can be both partly in flight and partly queued.
   */
  #pendingMessages(): OutgoingMessage[] {
    const inFlight = [...this.inFlight].map(({ message }) => message)
    const messages = new Set([...inFlight, ...this.#queue])

    return [...messages].filter((message) => !message.isGivenUp)
  }
}
