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
const FRAGMENTS_AHEAD_MAX = Math.ceil(LINK_WINDOW_BYTES / LINK_OVERHEAD_BYTES)
/**
 * Maximum number of fragments per message. It is four times what the largest message needs, and
 * stops floods of tiny fragments.
 */
const MESSAGE_FRAGMENTS_MAX = 4 * Math.ceil(LINK_MESSAGE_BYTES_MAX / FRAGMENT_BYTES_MAX)

/** A sender that ignores our rejections must not be able to grow their list without bound. */
const REJECTIONS_KEPT_MAX = FRAGMENTS_AHEAD_MAX
/**
 * Maximum number of rejections per acknowledgement. If there are more, the acknowledgement covers
 * only the messages before the first rejection that does not fit.
 */
const REJECTIONS_PER_ACK_MAX = 1_024

/**
 * The bytes that the application has not consumed yet, which count against the window. We add each
 * message that we deliver, and incoming-lanes.ts subtracts it once it has been consumed.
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

/** How far a lane has been received. An acknowledgement carries this to the sender. */
export interface LanePosition {
  /** All fragments before this sequence number are acknowledged. */
  readonly next: number
  readonly rejected: readonly RejectedMessage[]
}

export class ReceivingLane {
  /** Bytes accepted since the last acknowledgement. incoming-lanes.ts resets it as it sends one. */
  unacknowledgedBytes = 0
  readonly #unread: UnreadBytes
  /** The sequence number of the next fragment in order. */
  #nextSeq: number
  /** The fragments that wait for an earlier one, by sequence number. */
  readonly #reorderBuffer = new Map<number, LinkDataFrame>()
  #reorderBytes = 0
  /** The fragments of the message that is being reassembled. */
  #fragments: Uint8Array[] = []
  #messageBytes = 0
  /** False until the first fragment of some message has arrived. */
  #hasSeenMessageStart = false

  readonly #needsVerdicts: boolean
  /** The messages that are waiting for a verdict, oldest first. */
  readonly #awaitingVerdict = new Set<number>()
  /**
   * The rejections to list in each acknowledgement. Each rejection is repeated until the `base`
   * field in the sender's frames shows that the sender has seen it.
   */
  #rejected: RejectedMessage[]

  constructor(
    { next, rejected }: LanePosition,
    unread: UnreadBytes,
    { needsVerdicts = false } = {},
  ) {
    this.#nextSeq = next
    this.#rejected = [...rejected]
    this.#unread = unread
    this.#needsVerdicts = needsVerdicts
  }

  /**
   * The acknowledgement to send now. It stops before the first message that has no verdict yet, or
   * earlier if there are more rejections than one acknowledgement can list.
   */
  get acknowledgement(): LanePosition {
    const [firstWithoutVerdict] = this.#awaitingVerdict
    const verdictsUntil = firstWithoutVerdict ?? this.#nextSeq
    const rejected = this.#rejected
      .filter(({ seq }) => seq < verdictsUntil)
      .sort((a, b) => a.seq - b.seq)

    const firstUnlisted = rejected[REJECTIONS_PER_ACK_MAX]
    return {
      next: firstUnlisted?.seq ?? verdictsUntil,
      rejected: rejected.slice(0, REJECTIONS_PER_ACK_MAX),
    }
  }

  get awaitsVerdict(): boolean {
    return this.#awaitingVerdict.size > 0
  }

  /** Records the host's verdict. Without a `reason`, the message is accepted. */
  applyVerdict(seq: number, reason: Rejection | undefined): void {
    if (this.#awaitingVerdict.delete(seq) && reason !== undefined) {
      this.#rejected.push({ seq, reason })
    }
  }

  /** How many more bytes the sender may have in flight. */
  get windowBytes(): number {
    return Math.max(0, LINK_WINDOW_BYTES - this.#unread.bytes - this.#reorderBytes)
  }

  /** Accepts a fragment, and returns the messages that it completes. */
  receive(frame: LinkDataFrame): ReceiveResult {
    this.#forgetBefore(frame.base)

    if (frame.base > this.#nextSeq) {
      this.#skipTo(frame.base)
    }

    // Even if we drop this fragment, skipping ahead may have freed others in the reorder buffer.
    const drop = this.#findDropReason(frame)
    if (drop !== undefined) {
      return { ...this.#reassemble(), drop }
    }

    const fragment = detachFromLargeBuffer(frame.fragment)
    this.#reorderBuffer.set(frame.seq, { ...frame, fragment })
    this.#reorderBytes += windowCost(fragment)
    this.unacknowledgedBytes += fragment.length

    return this.#reassemble()
  }

  #findDropReason({ seq, fragment }: LinkDataFrame): DropReason | undefined {
    const ahead = seq - this.#nextSeq
    if (ahead < 0 || this.#reorderBuffer.has(seq)) {
      return 'duplicate'
    }

    // A full reorder buffer does not block the next expected fragment, because that drains it.
    const isReorderBufferFull = ahead > 0 && this.#reorderBytes > LINK_WINDOW_BYTES
    const isWindowFull = this.#unread.bytes >= LINK_WINDOW_BYTES
    const hasTooManyRejections = this.#rejected.length > REJECTIONS_KEPT_MAX
    if (
      isWindowFull ||
      isReorderBufferFull ||
      ahead > FRAGMENTS_AHEAD_MAX ||
      hasTooManyRejections
    ) {
      return 'over-window'
    }

    return fragment.length > FRAGMENT_BYTES_MAX ? 'too-large' : undefined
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

    for (const seq of this.#awaitingVerdict) {
      if (seq >= base) {
        return
      }

      this.#awaitingVerdict.delete(seq)
    }
  }

  /** Skips ahead, because the sender has abandoned all fragments before `base`. */
  #skipTo(base: number): void {
    for (const [seq, { fragment }] of this.#reorderBuffer) {
      if (seq >= base) {
        continue
      }

      this.#reorderBuffer.delete(seq)
      this.#reorderBytes -= windowCost(fragment)
    }

    this.#fragments = []
    this.#nextSeq = base
  }

  #takeNextInOrder(): LinkDataFrame | undefined {
    const frame = this.#reorderBuffer.get(this.#nextSeq)
    if (frame === undefined) {
      return undefined
    }

    this.#reorderBuffer.delete(this.#nextSeq)
    this.#reorderBytes -= windowCost(frame.fragment)
    this.#nextSeq++

    return frame
  }

  /** Appends a fragment to the current message, and returns what has become of that message. */
  #append(frame: LinkDataFrame): 'incomplete' | 'complete' | 'too-large' | 'skipped' {
    if (frame.first) {
      this.#fragments = []
      this.#messageBytes = 0
      this.#hasSeenMessageStart = true
    } else if (this.#fragments.length === 0 || frame.fragment.length === 0) {
      // This continues a message that was too large, or whose start we never saw. An empty fragment
      // takes the place of one whose message the sender has withdrawn.
      this.#discard(frame)
      return 'skipped'
    }

    this.#fragments.push(frame.fragment)
    this.#messageBytes += frame.fragment.length

    if (
      this.#messageBytes > LINK_MESSAGE_BYTES_MAX ||
      this.#fragments.length > MESSAGE_FRAGMENTS_MAX
    ) {
      this.#discard(frame)
      return 'too-large'
    }

    return frame.last ? 'complete' : 'incomplete'
  }

  /** Returns the message that ends with this fragment, and counts it as unread. */
  #takeMessage({ fragment, seq }: LinkDataFrame): ReceivedMessage {
    const data = this.#fragments.length === 1 ? fragment : concat(this.#fragments)
    this.#fragments = []
    this.#unread.bytes += this.#messageBytes + LINK_OVERHEAD_BYTES

    if (this.#needsVerdicts) {
      this.#awaitingVerdict.add(seq)
    }

    return { data, seq }
  }

  /** Drops the current message, and rejects it once its last fragment has arrived. */
  #discard({ last, seq }: LinkDataFrame): void {
    this.#fragments = []
    if (last) {
      // If we have never seen a message start, this one began on an earlier link to the peer. A
      // link ends when its peer has left our rooms, so that is the reason that we give.
      this.#rejected.push({ seq, reason: this.#hasSeenMessageStart ? 'invalid' : 'not-in-room' })
    }
  }
}

/** The bytes that a fragment counts against the window. */
function windowCost(fragment: Uint8Array): number {
  return fragment.length + LINK_OVERHEAD_BYTES
}

/**
 * Copies a fragment that is a small part of its buffer, which it would otherwise keep in memory.
 */
function detachFromLargeBuffer(fragment: Uint8Array): Uint8Array {
  return fragment.buffer.byteLength > 2 * windowCost(fragment) ? fragment.slice() : fragment
}
