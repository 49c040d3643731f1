// Tracks the messages that the streams have given to their link, until the peer has acknowledged
// them. That limits how much is queued in the link, and shows which streams are making progress.

import type { PathName } from '../base/traffic.ts'
import { eraseData } from './frames.ts'
import { LANE_UNACKNOWLEDGED_BYTES_MAX, LANE_UNACKNOWLEDGED_MESSAGES_MAX } from './limits.ts'
import { type Departure, Pacer } from './pacer.ts'
import type { Stream } from './stream.ts'

interface InFlightMessage {
  readonly bytes: Uint8Array
  readonly departure: Departure
  /** One entry for each `open`, `data` or `end` frame in this message. */
  readonly senders: readonly Progress[]
}

/** What has become of the messages that contain one stream's frames. */
interface Progress {
  readonly streamId: number
  inFlightCount: number
  acknowledgedAtMs: number
}

const NEVER_ACKNOWLEDGED = Number.NEGATIVE_INFINITY

export class InFlightMessages {
  /** When the peer last acknowledged any message. */
  #anyAcknowledgedAtMs = NEVER_ACKNOWLEDGED
  readonly #progress = new WeakMap<Stream, Progress>()
  readonly #bySendId = new Map<number, InFlightMessage>()
  #pacer = new Pacer()
  #lastSendId = 0

  get isEmpty(): boolean {
    return this.#bySendId.size === 0
  }

  get isHalfFull(): boolean {
    return this.#pacer.bytesInFlight >= this.#bytesMax / 2
  }

  get isFull(): boolean {
    return (
      this.#bySendId.size >= LANE_UNACKNOWLEDGED_MESSAGES_MAX ||
      this.#pacer.bytesInFlight >= this.#bytesMax
    )
  }

  get #bytesMax(): number {
    return Math.min(LANE_UNACKNOWLEDGED_BYTES_MAX, this.#pacer.windowBytes)
  }

  /**
   * Returns when the peer last acknowledged the stream's frames. While the stream has frames queued
   * or in flight, it may be waiting behind other streams, so any acknowledgement counts.
   */
  progressAtMs(stream: Stream): number {
    const { inFlightCount, acknowledgedAtMs } = this.#ensureProgress(stream)
    const isWaiting = stream.canSend || stream.isOpening || inFlightCount > 0
    return isWaiting ? this.#anyAcknowledgedAtMs : acknowledgedAtMs
  }

  #ensureProgress(stream: Stream): Progress {
    const progress = this.#progress.get(stream) ?? {
      streamId: stream.id,
      inFlightCount: 0,
      acknowledgedAtMs: NEVER_ACKNOWLEDGED,
    }
    this.#progress.set(stream, progress)
    return progress
  }

  /**
   * Records a message, and returns the send id with which the link will report its acknowledgement.
   */
  add(bytes: Uint8Array, streams: readonly Stream[], nowMs: number): number {
    const senders = streams.map((stream) => this.#ensureProgress(stream))
    const sendId = ++this.#lastSendId
    const departure = this.#pacer.onSent(bytes.length, nowMs)
    this.#bySendId.set(sendId, { bytes, departure, senders })

    for (const progress of senders) {
      progress.inFlightCount++
    }

    return sendId
  }

  onAcknowledged(sendId: number, via: PathName, nowMs: number): void {
    const message = this.#bySendId.get(sendId)
    if (message === undefined) {
      return
    }

    this.#bySendId.delete(sendId)
    this.#pacer.onDelivered(message.departure, message.bytes.length, via, nowMs)
    this.#anyAcknowledgedAtMs = nowMs

    for (const progress of message.senders) {
      progress.inFlightCount--
      progress.acknowledgedAtMs = nowMs
    }
  }

  hasStream(id: number): boolean {
    const messages = [...this.#bySendId.values()]
    return messages.some(({ senders }) => senders.some(({ streamId }) => streamId === id))
  }

  /** Overwrites these streams' data in place, in the messages that the link still holds. */
  eraseData(streamIds: ReadonlySet<number>): void {
    for (const { bytes } of this.#bySendId.values()) {
      eraseData(bytes, streamIds)
    }
  }

  clear(): void {
    this.#bySendId.clear()
    this.#pacer = new Pacer()
  }
}
