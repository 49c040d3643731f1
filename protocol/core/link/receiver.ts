// The receiving side of one lane. It reorders fragments, reassembles them into messages, and drops
// duplicates.
//
// The *host* is the code that runs the link (machine.ts). On lanes that carry application messages,
// it accepts or rejects each message. We call that decision its *verdict*. A message is not
// acknowledged until it has a verdict, and the acknowledgement lists the messages that were
// rejected.
//
// A *lane* is one ordered sequence of messages within a link. Each frame carries the sender's
// `base`: the sequence number of its oldest unacknowledged fragment.

import { concat } from '../base/bytes.ts'
import type { DropReason } from '../base/drops.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import type { LinkDataFrame, RejectedMessage } from '../wire/frames.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_MESSAGE_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
} from './limits.ts'

/**
 * Maximum distance between an out-of-order fragment and the next expected one. A window cannot hold
 * more fragments than this.
 */
const AHEAD_MAX = Math.ceil(LINK_WINDOW_BYTES / LINK_OVERHEAD_BYTES)
/**
 * Maximum number of fragments per message. It is four times what the largest message needs, and
 * stops floods of empty fragments.
 */
const PIECES_MAX = 4 * Math.ceil(LINK_MESSAGE_BYTES_MAX / FRAGMENT_BYTES_MAX)

/**
 * Maximum number of rejections per acknowledgement. If there are more, the acknowledgement covers
 * only the messages before the first rejection that does not fit.
 */
const REJECTIONS_MAX = 1_024

/**
 * The bytes that the application has not consumed yet. The link keeps this count when the peer
 * restarts its numbering (a new *epoch*), because the peer could otherwise bypass flow control by
 * doing so.
 */
export interface UnreadBytes {
  bytes: number
}

export interface ReceivedMessage {
  readonly data: Uint8Array
  /** The sequence number of the message's last fragment. */
  readonly seq: number
}

export type ReceiveResult = { readonly messages: ReceivedMessage[]; readonly drop?: DropReason }

export interface Acknowledgement {
  /** All fragments before this sequence number are acknowledged. */
  readonly next: number
  readonly rejected: readonly RejectedMessage[]
}

export class ReceivingLane {
  /** Bytes accepted since the last acknowledgement. */
  unacknowledgedBytes = 0
  readonly #unread: UnreadBytes
  /** The sequence number of the next fragment in order. */
  #next: number
  /** The fragments that wait for an earlier one, by sequence number. */
  readonly #early = new Map<number, LinkDataFrame>()
  #earlyBytes = 0
  /** The fragments of the message that is being reassembled. */
  #pieces: Uint8Array[] = []
  /** The size of the last message that began on this lane, so far. 0 before the first one. */
  #piecesBytes = 0

  readonly #needsVerdicts: boolean
  /** The messages that are waiting for a verdict, oldest first. */
  readonly #undecided = new Set<number>()
  /**
   * The rejections to list in each acknowledgement. Each rejection is repeated until the `base`
   * field in the sender's frames shows that the sender has seen it.
   */
  #rejected: RejectedMessage[]

  constructor(
    { next, rejected }: Acknowledgement,
    unread: UnreadBytes,
    { needsVerdicts = false } = {},
  ) {
    this.#next = next
    this.#rejected = [...rejected]
    this.#unread = unread
    this.#needsVerdicts = needsVerdicts
  }

  /**
   * The acknowledgement to send now. It stops before the first message that has no verdict yet, or
   * earlier if there are more rejections than one acknowledgement can list.
   */
  get acknowledgement(): Acknowledgement {
    const [firstUndecided] = this.#undecided
    const decidedUntil = firstUndecided ?? this.#next
    const rejected = this.#rejected
      .filter(({ seq }) => seq < decidedUntil)
      .sort((a, b) => a.seq - b.seq)

    return {
      next: rejected[REJECTIONS_MAX]?.seq ?? decidedUntil,
      rejected: rejected.slice(0, REJECTIONS_MAX),
    }
  }

  get awaitsVerdict(): boolean {
    return this.#undecided.size > 0
  }

  /** Records the host's verdict. Without a `reason`, the message is accepted. */
  decide(seq: number, reason: Rejection | undefined): void {
    if (this.#undecided.delete(seq) && reason !== undefined) {
      this.#rejected.push({ seq, reason })
    }
  }

  /** How many more bytes the sender may have in flight. */
  get windowBytes(): number {
    return Math.max(0, LINK_WINDOW_BYTES - this.#unread.bytes - this.#earlyBytes)
  }

  /** Accepts a fragment, and returns the messages that it completes. */
  take(frame: LinkDataFrame): ReceiveResult {
    this.#forgetBefore(frame.base)

    if (frame.base > this.#next) {
      this.#skipTo(frame.base)
    }

    if (frame.seq < this.#next || this.#early.has(frame.seq)) {
      return { messages: [], drop: 'duplicate' }
    }

    if (this.#exceedsWindow(frame)) {
      return { messages: [], drop: 'over-window' }
    }

    if (frame.fragment.length > FRAGMENT_BYTES_MAX) {
      return { messages: [], drop: 'too-large' }
    }

    this.#early.set(frame.seq, { ...frame, fragment: copyIfSmall(frame.fragment) })
    this.#earlyBytes += windowCost(frame.fragment)
    this.unacknowledgedBytes += frame.fragment.length

    return this.#reassemble()
  }

  #exceedsWindow({ seq }: LinkDataFrame): boolean {
    const ahead = seq - this.#next
    const isWindowFull = this.#unread.bytes >= LINK_WINDOW_BYTES

    // The next expected fragment is always accepted here, because it drains the reorder buffer.
    const isReorderBufferFull = ahead > 0 && this.#earlyBytes > LINK_WINDOW_BYTES

    // A sender that ignores our rejections must not be able to grow their list without bound.
    const hasTooManyRejections = this.#rejected.length > AHEAD_MAX

    return isWindowFull || isReorderBufferFull || ahead > AHEAD_MAX || hasTooManyRejections
  }

  /** Processes the fragments that are now in order. */
  #reassemble(): ReceiveResult {
    const messages: ReceivedMessage[] = []
    let wasTooLarge = false

    for (let next = this.#takeNextInOrder(); next !== undefined; next = this.#takeNextInOrder()) {
      const outcome = this.#append(next)
      if (outcome === 'complete') {
        messages.push(this.#takeMessage(next))
      } else if (outcome === 'too-large') {
        wasTooLarge = true
      }
    }

    return wasTooLarge ? { messages, drop: 'too-large' } : { messages }
  }

  /**
   * Discards the state of messages before `base`, because the sender no longer waits for their
   * outcome.
   */
  #forgetBefore(base: number): void {
    if (this.#rejected.some(({ seq }) => seq < base)) {
      this.#rejected = this.#rejected.filter(({ seq }) => seq >= base)
    }

    for (const seq of this.#undecided) {
      if (seq >= base) {
        return
      }

      this.#undecided.delete(seq)
    }
  }

  /** Skips ahead, because the sender has abandoned all fragments before `base`. */
  #skipTo(base: number): void {
    for (const [seq, { fragment }] of this.#early) {
      if (seq >= base) {
        continue
      }

      this.#early.delete(seq)
      this.#earlyBytes -= windowCost(fragment)
    }

    this.#pieces = []
    this.#next = base
  }

  #takeNextInOrder(): LinkDataFrame | undefined {
    const frame = this.#early.get(this.#next)
    if (frame === undefined) {
      return undefined
    }

    this.#early.delete(this.#next)
    this.#earlyBytes -= windowCost(frame.fragment)
    this.#next++

    return frame
  }

  /** Appends a fragment to the current message, and returns what has become of that message. */
  #append(frame: LinkDataFrame): 'incomplete' | 'complete' | 'too-large' | 'skipped' {
    if (frame.first) {
      this.#pieces = []
      this.#piecesBytes = 0
    } else if (this.#pieces.length === 0) {
      // This continues a message that was too large, or whose start we never saw.
      this.#discard(frame)
      return 'skipped'
    }

    this.#pieces.push(frame.fragment)
    this.#piecesBytes += frame.fragment.length

    if (this.#piecesBytes > LINK_MESSAGE_BYTES_MAX || this.#pieces.length > PIECES_MAX) {
      this.#discard(frame)
      return 'too-large'
    }

    return frame.last ? 'complete' : 'incomplete'
  }

  /** Returns the message that ends with this fragment, and counts it as unread. */
  #takeMessage({ fragment, seq }: LinkDataFrame): ReceivedMessage {
    const data = this.#pieces.length === 1 ? fragment : concat(this.#pieces)
    this.#pieces = []
    this.#unread.bytes += this.#piecesBytes + LINK_OVERHEAD_BYTES

    if (this.#needsVerdicts) {
      this.#undecided.add(seq)
    }

    return { data, seq }
  }

  /** Drops the current message, and rejects it once its last fragment has arrived. */
  #discard({ last, seq }: LinkDataFrame): void {
    this.#pieces = []
    if (last) {
      // If this lane has not assembled anything yet, the start of the message went to an earlier
      // link, which ended because the sender had left our rooms.
      const startedOnEarlierLink = this.#piecesBytes === 0
      this.#rejected.push({ seq, reason: startedOnEarlierLink ? 'not-in-room' : 'invalid' })
    }
  }
}

/** The bytes that a fragment counts against the window. */
function windowCost(fragment: Uint8Array): number {
  return fragment.length + LINK_OVERHEAD_BYTES
}

/** Copies a small fragment, because a view would keep the whole WebSocket message in memory. */
function copyIfSmall(fragment: Uint8Array): Uint8Array {
  return fragment.buffer.byteLength > 2 * windowCost(fragment) ? fragment.slice() : fragment
}
