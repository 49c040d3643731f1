// Tracks the messages that the streams have given to their link, until the peer has acknowledged
// them. That limits how much is queued in the link, and shows which streams are making progress.
//
// The link acknowledges in order. A message that has overtaken others on another connection leaves
// its own connection's window as soon as it has arrived, so one slow connection stops no other.

import type { PathName } from '../base/traffic.ts'
import type { ExtraConnections } from './extra-connections.ts'
import { eraseData } from './frames.ts'
import { LANE_UNACKNOWLEDGED_BYTES_MAX, LANE_UNACKNOWLEDGED_MESSAGES_MAX } from './limits.ts'
import { type Departure, Pacer, type Vacancy } from './pacer.ts'
import type { Stream } from './stream.ts'

interface InFlightMessage {
  readonly bytes: Uint8Array
  readonly connection: number
  /** Undefined once it has arrived. */
  departure: Departure | undefined
  wasRepeated?: boolean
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
  /** Measures the connections. `clear` replaces it. */
  pacer = new Pacer()

  /** When the peer last acknowledged any message. */
  #anyAcknowledgedAtMs = NEVER_ACKNOWLEDGED
  readonly #progress = new WeakMap<Stream, Progress>()
  readonly #bySendId = new Map<number, InFlightMessage>()
  readonly #extras: ExtraConnections
  #lastSendId = 0
  #unacknowledgedBytes = 0
  /** How many of the messages have not arrived. */
  #travellingCount = 0
  /** Since when we have been waiting for the next arrival. */
  #waitingSinceMs = 0

  constructor(extras: ExtraConnections) {
    this.#extras = extras
  }

  get isEmpty(): boolean {
    return this.#bySendId.size === 0
  }

  /** The connection that can take another message now, if there is one. */
  get vacancy(): Vacancy | undefined {
    const isFull =
      this.#travellingCount >= LANE_UNACKNOWLEDGED_MESSAGES_MAX ||
      this.#unacknowledgedBytes >= LANE_UNACKNOWLEDGED_BYTES_MAX

    return isFull ? undefined : this.pacer.findVacancy(this.#extras.usable)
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
  add(bytes: Uint8Array, connection: number, streams: readonly Stream[], nowMs: number): number {
    if (this.#travellingCount === 0) {
      this.#waitingSinceMs = nowMs
    }

    const senders = streams.map((stream) => this.#ensureProgress(stream))
    const sendId = ++this.#lastSendId
    const departure = this.pacer.onSent(connection, bytes.length, nowMs)

    this.#bySendId.set(sendId, { bytes, connection, departure, senders })
    this.#unacknowledgedBytes += bytes.length
    this.#travellingCount++

    for (const progress of senders) {
      progress.inFlightCount++
    }

    return sendId
  }

  /** The link has given up waiting for the message's connection, which gets no further ones. */
  onRepeated(sendId: number, nowMs: number): void {
    const message = this.#bySendId.get(sendId)

    if (message?.departure !== undefined) {
      message.wasRepeated = true
      this.#extras.onEvent(message.connection, 'failed', this.pacer, nowMs)
    }
  }

  onArrived(sendId: number, via: PathName, nowMs: number): void {
    const message = this.#bySendId.get(sendId)
    if (message?.departure === undefined) {
      return
    }

    const wasFull = this.vacancy === undefined
    this.pacer.onDelivered(message.departure, via, nowMs)
    this.#travellingCount--
    message.departure = undefined

    const waitedMs = nowMs - this.#waitingSinceMs
    this.#waitingSinceMs = nowMs
    this.#extras.onDelivered(message.bytes.length, waitedMs, wasFull, this.pacer, nowMs)

    if (via === 'direct' && !message.wasRepeated) {
      this.#extras.onEvent(message.connection, 'used', this.pacer, nowMs)
    }
  }

  onAcknowledged(sendId: number, via: PathName, nowMs: number): void {
    const message = this.#bySendId.get(sendId)
    if (message === undefined) {
      return
    }

    this.onArrived(sendId, via, nowMs)
    this.#bySendId.delete(sendId)
    this.#unacknowledgedBytes -= message.bytes.length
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
    this.pacer = new Pacer()
    this.#unacknowledgedBytes = 0
    this.#travellingCount = 0
  }
}
