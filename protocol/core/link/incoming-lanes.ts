// The receiving half of a link. It accepts the data frames of each lane, and decides when to
// acknowledge them.
//
// A *link* connects two peers, and a *lane* is one ordered sequence of messages within it. On some
// lanes, the code that runs the link accepts or rejects each message, which is its *verdict*. The
// *window* is the number of bytes that the peer may still send on a lane.

import type { PathName } from '../base/traffic.ts'
import { LANE, type Rejection } from '../wire/frame-registry.ts'
import type { FrameOf, Lane, LinkDataFrame } from '../wire/frames.ts'
import type { LinkOptions, ReadPosition, Ticket } from './host-interface.ts'
import { LINK_OVERHEAD_BYTES, LINK_WINDOW_BYTES } from './limits.ts'
import {
  type LanePosition,
  type ReceiveResult,
  ReceivingLane,
  type UnreadBytes,
} from './receiver.ts'

/**
 * The minimum interval between acknowledgements on a lane. The first acknowledgement after a pause
 * is sent immediately.
 */
const ACK_SPACING_MS = 10
/**
 * An acknowledgement is sent immediately once this number of bytes has arrived since the previous
 * one, so that a fast sender does not stall on a full window.
 */
const ACK_AFTER_BYTES = LINK_WINDOW_BYTES / 2

export const LANES = Object.keys(LANE) as readonly Lane[]

/** What we have received in the peer's current *epoch*, which lasts until it restarts the link. */
interface ReceivingEpoch {
  readonly epoch: number
  readonly lanes: Partial<Record<Lane, ReceivingLane | undefined>>
}

/** `dataPath` is the path on which the data arrived. Returns false if nothing could be sent. */
type SendAck = (frame: FrameOf<'linkAck'>, dataPath: PathName) => boolean

export class IncomingLanes {
  readonly #needsVerdicts: boolean
  readonly #sendAck: SendAck
  #receiving: ReceivingEpoch | undefined
  /**
   * Each `ReceivingLane` adds the messages that it delivers, and `release` subtracts them. The
   * counts outlast an epoch, or the peer could bypass flow control by restarting the link.
   */
  readonly #unread = perLane((): UnreadBytes => ({ bytes: 0 }))
  /**
   * The lanes with a pending acknowledgement, each with the path (direct or relay) to send it on.
   */
  readonly #pendingAcks = new Map<Lane, PathName>()
  readonly #acknowledgedAtMs = perLane(() => 0)
  /** The window that we last advertised to the peer for each lane. */
  readonly #advertisedWindow = perLane(() => LINK_WINDOW_BYTES)

  constructor({ needsVerdicts = false, resumeAt }: LinkOptions, sendAck: SendAck) {
    this.#needsVerdicts = needsVerdicts
    this.#sendAck = sendAck

    if (resumeAt !== undefined) {
      const lanes = perLane((lane) => {
        const position = resumeAt.lanes[lane]
        return position && this.#createLane(lane, position)
      })
      this.#receiving = { epoch: resumeAt.epoch, lanes }
    }
  }

  /** Undefined until something has been received. */
  get readPosition(): ReadPosition | undefined {
    if (this.#receiving === undefined) {
      return undefined
    }

    const { epoch, lanes } = this.#receiving
    return { epoch, lanes: perLane((lane) => lanes[lane]?.acknowledgement) }
  }

  get awaitsVerdict(): boolean {
    return LANES.some((lane) => this.#receiving?.lanes[lane]?.awaitsVerdict)
  }

  /** True if the lane's messages are acknowledged only after their verdicts. */
  hasVerdicts(lane: Lane): boolean {
    return this.#needsVerdicts && (lane === 'messages' || lane === 'replies')
  }

  /** Accepts a fragment, and returns the messages that it completes. */
  receive(frame: LinkDataFrame, path: PathName): ReceiveResult {
    // `base` is the sender's oldest unacknowledged fragment, so it cannot be after this one.
    if (frame.base > frame.seq) {
      return { messages: [], drop: 'malformed' }
    }

    if (this.#receiving !== undefined && frame.epoch < this.#receiving.epoch) {
      return { messages: [], drop: 'stale' }
    }

    // A higher epoch means that the peer has restarted the link, so we start with empty lanes.
    if (this.#receiving?.epoch !== frame.epoch) {
      this.#receiving = { epoch: frame.epoch, lanes: {} }
      this.#pendingAcks.clear()
    }

    // On a lane's first frame, we start at the sender's `base`. Everything before that has been
    // acknowledged, perhaps by an earlier link, or abandoned.
    const { lanes } = this.#receiving
    const receiver =
      lanes[frame.lane] ?? this.#createLane(frame.lane, { next: frame.base, rejected: [] })
    lanes[frame.lane] = receiver

    this.#scheduleAck(frame.lane, path)
    return receiver.receive(frame)
  }

  #createLane(lane: Lane, position: LanePosition): ReceivingLane {
    return new ReceivingLane(position, this.#unread[lane], {
      needsVerdicts: this.hasVerdicts(lane),
    })
  }

  // ---- acknowledging ----------------------------------------------------------------------------

  /**
   * Records the verdict on the message that the ticket names. Without a `rejection`, the message is
   * accepted. A verdict from an earlier epoch is ignored.
   */
  applyVerdict(
    { epoch, lane, seq }: Ticket,
    rejection: Rejection | undefined,
    currentPath: PathName | undefined,
  ): void {
    if (epoch !== this.#receiving?.epoch) {
      return
    }

    this.#receiving.lanes[lane]?.applyVerdict(seq, rejection)

    // If the message's own acknowledgement is still pending, it keeps the path that the data took.
    this.#scheduleAck(lane, this.#pendingAcks.get(lane) ?? currentPath)
  }

  /** Frees the part of the window that a message has occupied. */
  release(lane: Lane, bytes: number, currentPath: PathName | undefined): void {
    const unread = this.#unread[lane]
    unread.bytes = Math.max(0, unread.bytes - bytes - LINK_OVERHEAD_BYTES)

    // The peer normally learns the new window when we acknowledge its next data. If the window that
    // we last advertised was small, the peer may be blocked and send no more data, so we send an
    // acknowledgement just to update the window.
    if (this.#advertisedWindow[lane] < LINK_WINDOW_BYTES / 2) {
      this.#scheduleAck(lane, currentPath)
    }
  }

  #scheduleAck(lane: Lane, path: PathName | undefined): void {
    if (path !== undefined && this.#receiving?.lanes[lane] !== undefined) {
      this.#pendingAcks.set(lane, path)
    }
  }

  /** Undefined if the lane needs no acknowledgement. */
  ackDueAtMs(lane: Lane): number | undefined {
    return this.#pendingAcks.has(lane) ? this.#acknowledgedAtMs[lane] + ACK_SPACING_MS : undefined
  }

  sendAckIfDue(lane: Lane, nowMs: number): void {
    const path = this.#pendingAcks.get(lane)
    const receiving = this.#receiving
    const receiver = receiving?.lanes[lane]
    if (path === undefined || receiving === undefined || receiver === undefined) {
      return
    }

    const isEarly = nowMs - this.#acknowledgedAtMs[lane] < ACK_SPACING_MS
    if (isEarly && receiver.unacknowledgedBytes < ACK_AFTER_BYTES) {
      return
    }

    receiver.unacknowledgedBytes = 0
    this.#pendingAcks.delete(lane)
    this.#acknowledgedAtMs[lane] = nowMs

    // If no path is up, this is lost like any other frame. The peer resends what is unacknowledged,
    // and probes a full window with one fragment, and both make us acknowledge again.
    const { epoch } = receiving
    const { acknowledgement, windowBytes } = receiver
    if (this.#sendAck({ kind: 'linkAck', epoch, lane, ...acknowledgement, windowBytes }, path)) {
      this.#advertisedWindow[lane] = windowBytes
    }
  }
}

function perLane<Value>(make: (lane: Lane) => Value): Record<Lane, Value> {
  return Object.fromEntries(LANES.map((lane) => [lane, make(lane)])) as Record<Lane, Value>
}
