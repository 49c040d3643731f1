// The sending side of one lane. It splits messages into fragments, and retains them until they are
// acknowledged.
//
// A *lane* is one ordered sequence of messages within a link. It sends on one *path* at a time, the
// direct connection or the relay. Each frame carries the link's `epoch`, by which the receiver
// notices that we have restarted.
//
// After every input, the link (machine.ts) calls `moveTo` with the current path, then `resend` for
// retransmissions, and then `nextFragment` for new data. Each takes `bytesMax`, a limit on
// unacknowledged bytes that applies in addition to the receiver's window.

import type { DropReason } from '../base/drops.ts'
import { type Priority, PriorityQueue, type PrioritySettings } from '../base/priority-queue.ts'
import { Queue } from '../base/queue.ts'
import type { PathName } from '../base/traffic.ts'
import type { Lane, LinkDataFrame } from '../wire/frames.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  RESEND_MAX_MS,
  RESEND_MIN_MS,
} from './limits.ts'

/**
 * Number of fragments that are resent after a timeout. It is small so as not to overload a bad
 * path.
 */
const RESEND_FRAGMENTS = 8
/**
 * A lane counts as *unanswered* when its consecutive retransmission timeouts add up to this, which
 * suggests that the peer cannot read our frames. Starting from the shortest timeout, that takes
 * four timeouts, or 7.5 s. A single timeout never counts, however long it is, because nothing has
 * been resent yet when it expires.
 */
const UNANSWERED_MS = 7_000

/**
 * Lets the sender of a message hold back its fragments, for example to limit its rate. It returns
 * true if a fragment of this size may be sent now. After it has returned false, its owner must wake
 * the link when the answer changes. A message that is held back stays in its queue, so its order,
 * timeout and cancellation work as usual.
 */
export type Gate = (bytes: number) => boolean

export interface OutgoingMessage {
  /** Identifies the message. The token is passed back to the host when the message is settled. */
  readonly token: number
  readonly data: Uint8Array
  readonly deadlineMs: number
  readonly priority: Priority
  readonly gate?: Gate | undefined
  /** How many bytes of the message have been put into fragments so far. */
  sentBytes: number
  /** True after a timeout or a cancellation. A partly sent message is still sent in full. */
  isGivenUp: boolean
}

interface Fragment {
  readonly seq: number
  readonly bytes: Uint8Array
  readonly message: OutgoingMessage
  /** Whether the fragment begins its message, and whether it ends it. */
  readonly first: boolean
  readonly last: boolean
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
 * The state of loss recovery. Each time a batch of resent fragments is acknowledged, the next batch
 * is twice as large.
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

export interface SettledMessage {
  readonly message: OutgoingMessage
  /** The sequence number of the message's last fragment. */
  readonly seq: number
  readonly via: PathName
}

export interface AckResult {
  readonly settled: SettledMessage[]
  /** The measured round trip, and its path. */
  readonly roundTrip?: { readonly ms: number; readonly via: PathName } | undefined
  readonly drop?: DropReason
}

export class SendingLane {
  readonly lane: Lane
  readonly #epoch: number
  readonly #queue: PriorityQueue<OutgoingMessage>
  /** The fragments that have been sent and not acknowledged, oldest first. */
  readonly inFlight = new Queue<Fragment>()
  /** The path on which we send. */
  #path: PathName | undefined
  #bytesInFlight = 0
  #nextSeq = 0
  /** The window that the receiver has advertised. */
  #peerWindowBytes = LINK_WINDOW_BYTES
  /** The retransmission timeout, and when it expires. */
  #baseTimeoutMs = RESEND_MIN_MS
  #resendAtMs: number | undefined
  #recovery: Recovery | undefined
  /** The sum of the timeouts that have expired since the last progress. */
  #stalledMs = 0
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

  /** The sequence number of the oldest unacknowledged fragment. */
  get base(): number {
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

  get resendAtMs(): number | undefined {
    return this.#resendAtMs
  }

  /**
   * Returns true if the lane has made no progress for a long time, and then starts counting again.
   * A long timeout alone is not enough, because the timeout also grows on a path that is merely
   * slow or lossy.
   */
  takeUnanswered(): boolean {
    if (this.#stalledMs < UNANSWERED_MS) {
      return false
    }

    this.#stalledMs = 0
    return true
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
  nextFragment(via: PathName, bytesMax: number, nowMs: number): LinkDataFrame | undefined {
    const message = this.#queue.first()
    if (message === undefined) {
      return undefined
    }

    const bytes = message.data.subarray(message.sentBytes, message.sentBytes + FRAGMENT_BYTES_MAX)
    const overheadBytes = (this.inFlight.length + 1) * LINK_OVERHEAD_BYTES
    const neededBytes = this.#bytesInFlight + bytes.length + overheadBytes
    const exceedsWindow = neededBytes > Math.min(this.#peerWindowBytes, bytesMax)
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
    this.#resendAtMs ??= nowMs + this.#timeoutMs

    return this.#toFrame(fragment)
  }

  /** Handles an acknowledgement of all fragments before `next`. */
  acknowledge(next: number, windowBytes: number, nowMs: number): AckResult {
    if (next > this.#nextSeq) {
      // The peer acknowledges a fragment that was never sent.
      return { settled: [], drop: 'unexpected' }
    }

    if (next < this.base) {
      // A later acknowledgement arrived first, so this window is outdated.
      return { settled: [] }
    }

    this.#peerWindowBytes = Math.min(windowBytes, LINK_WINDOW_BYTES)

    const hasProgressed = next > this.base
    const settled: SettledMessage[] = []
    let roundTrip: AckResult['roundTrip']

    while (this.base < next) {
      const fragment = this.inFlight.shift() as Fragment
      this.#bytesInFlight -= fragment.bytes.length

      if (!fragment.wasResent) {
        roundTrip = { ms: nowMs - fragment.sentAtMs, via: fragment.via }
      }

      if (fragment.last) {
        settled.push({ message: fragment.message, seq: fragment.seq, via: fragment.via })
      }
    }

    this.addSample(roundTrip?.ms)

    if (hasProgressed) {
      this.#handleProgress(next, nowMs)
    }

    return { settled, roundTrip }
  }

  /**
   * Sets the retransmission timeout from a round-trip sample, if there is one. An acknowledgement
   * without a valid sample leaves the timeout as it is. If it reset the timeout, a slow path would
   * keep timing out, and would retransmit every fragment.
   */
  addSample(roundTripMs: number | undefined): void {
    if (roundTripMs !== undefined) {
      this.#baseTimeoutMs = Math.min(RESEND_MAX_MS, Math.max(RESEND_MIN_MS, 2 * roundTripMs))
    }
  }

  // ---- resending --------------------------------------------------------------------------------
  //
  // After a timeout, the oldest fragments are resent in batches. After a change of path, all of
  // them are resent.

  /** Returns the fragments to resend now, after a timeout or during loss recovery. */
  resend(via: PathName, roundTripMs: number, bytesMax: number, nowMs: number): LinkDataFrame[] {
    if (this.#resendAtMs !== undefined && nowMs >= this.#resendAtMs) {
      this.#startRecovery(roundTripMs, nowMs)
    }

    const recovery = this.#recovery
    if (recovery?.isDue !== true) {
      return []
    }

    const firstIndex = recovery.resentUntil - this.base
    const frames: LinkDataFrame[] = []
    let bytes = 0

    while (frames.length < recovery.batchSize) {
      const fragment = this.inFlight.at(firstIndex + frames.length)
      if (fragment === undefined || bytes + fragment.bytes.length > bytesMax) {
        break
      }

      bytes += fragment.bytes.length
      frames.push(this.#retransmit(fragment, via, nowMs))
    }

    recovery.isDue = false
    recovery.resentUntil += frames.length

    // Recovery normally ends when an acknowledgement goes beyond what we have resent. With a small
    // window that never happens, because each batch resends everything in flight. Recovery would
    // then go on and send every new fragment twice, so we end it here.
    const isSmallWindow = bytesMax < LINK_WINDOW_BYTES
    const hasResentAll = recovery.resentUntil === this.#nextSeq
    if (isSmallWindow && hasResentAll) {
      this.#recovery = undefined
    }

    return frames
  }

  /** Doubles the timeout, and begins to resend from the oldest unacknowledged fragment. */
  #startRecovery(roundTripMs: number, nowMs: number): void {
    // The cap keeps a single long timeout from making the lane count as unanswered.
    this.#stalledMs += Math.min(this.#timeoutMs, UNANSWERED_MS - 1)

    this.#baseTimeoutMs = Math.min(
      RESEND_MAX_MS,
      Math.max(this.#baseTimeoutMs * 2, roundTripMs * 2),
    )
    this.#resendAtMs = nowMs + this.#timeoutMs
    this.#recovery = { resentUntil: this.base, batchSize: RESEND_FRAGMENTS, isDue: true }
  }

  /**
   * Switches to a path. If the path has changed, returns all unacknowledged fragments for
   * resending, unless they exceed `bytesMax`.
   */
  moveTo(via: PathName | undefined, bytesMax: number, nowMs: number): LinkDataFrame[] {
    if (via !== undefined && via === this.#path) {
      return []
    }

    this.#path = via
    this.#stalledMs = 0
    this.#recovery = undefined
    this.#resendAtMs = undefined

    if (via === undefined || this.inFlight.length === 0) {
      return []
    }

    this.#baseTimeoutMs = RESEND_MIN_MS
    this.#resendAtMs = nowMs + this.#timeoutMs

    if (this.#bytesInFlight <= bytesMax) {
      return [...this.inFlight].map((fragment) => this.#retransmit(fragment, via, nowMs))
    }

    this.#resendAtMs = nowMs // Loss recovery resends them in batches instead, starting now.
    return []
  }

  /**
   * The retransmission timeout to use now. Stream data on the direct path always gets the longest
   * one. A data channel is reliable, so overdue data is almost always stuck in a queue rather than
   * lost, and resending it would only make that queue longer.
   */
  get #timeoutMs(): number {
    return this.lane === 'streams' && this.#path === 'direct' ? RESEND_MAX_MS : this.#baseTimeoutMs
  }

  /**
   * Restarts the timeout. Once a resent batch is acknowledged, ends recovery or doubles the batch.
   */
  #handleProgress(next: number, nowMs: number): void {
    this.#stalledMs = 0
    this.#resendAtMs = this.inFlight.length > 0 ? nowMs + this.#timeoutMs : undefined

    const recovery = this.#recovery
    if (recovery === undefined || next < recovery.resentUntil) {
      return
    }

    if (next > recovery.resentUntil || this.inFlight.length === 0) {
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

  /** Returns another frame for a fragment that is in flight, and marks it as resent. */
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
      base: this.base,
      fragment: bytes,
    }
  }

  // ---- giving up on messages --------------------------------------------------------------------

  /**
   * Abandons all unsettled messages and returns them. Their sequence numbers are never reused, and
   * the receiver learns of the gap from `base`.
   */
  abandon(): OutgoingMessage[] {
    const messages = this.#unsettledMessages()
    this.#queue.clear()
    this.inFlight.clear()
    this.#bytesInFlight = 0
    this.#stalledMs = 0
    this.#baseTimeoutMs = RESEND_MIN_MS
    this.#resendAtMs = undefined
    this.#recovery = undefined
    this.#earliestDeadlineMs = Number.POSITIVE_INFINITY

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

    for (const message of this.#unsettledMessages()) {
      message.isGivenUp = message.deadlineMs <= nowMs
      if (message.isGivenUp) {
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
  cancel(token: number): void {
    for (const message of this.#unsettledMessages()) {
      message.isGivenUp = message.token === token
    }

    this.#dropGivenUp()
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
   * Returns the unsettled messages in sending order. One message can be both partly in flight and
   * partly queued.
   */
  #unsettledMessages(): OutgoingMessage[] {
    const inFlight = [...this.inFlight].map(({ message }) => message)
    const messages = new Set([...inFlight, ...this.#queue])

    return [...messages].filter((message) => !message.isGivenUp)
  }
}
