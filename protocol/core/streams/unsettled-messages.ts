// Tracks the messages that the streams have given to their link, until the peer has acknowledged
// (or *settled*) them. That limits how much is queued in the link, and shows which streams are
// making progress.

import { STREAMS_UNSETTLED_BYTES_MAX, STREAMS_UNSETTLED_MESSAGES_MAX } from './limits.ts'
import type { Stream } from './stream.ts'

interface UnsettledMessage {
  readonly bytes: number
  /** One entry for each `open`, `data` or `end` frame in this message. */
  readonly senders: readonly Progress[]
}

/** What has become of the messages that contain one stream's frames. */
interface Progress {
  unsettledCount: number
  settledAtMs: number
}

const NEVER_SETTLED = Number.NEGATIVE_INFINITY

export class UnsettledMessages {
  /** When the peer last acknowledged any message. */
  #settledAtMs = NEVER_SETTLED
  readonly #progress = new WeakMap<Stream, Progress>()
  readonly #byToken = new Map<number, UnsettledMessage>()
  #bytes = 0
  #lastToken = 0

  get isEmpty(): boolean {
    return this.#byToken.size === 0
  }

  get isHalfFull(): boolean {
    return this.#bytes >= STREAMS_UNSETTLED_BYTES_MAX / 2
  }

  get isFull(): boolean {
    return (
      this.#byToken.size >= STREAMS_UNSETTLED_MESSAGES_MAX ||
      this.#bytes >= STREAMS_UNSETTLED_BYTES_MAX
    )
  }

  /**
   * Returns when the peer last acknowledged the stream's frames. While the stream has frames queued
   * or in flight, it may be waiting behind other streams, so any acknowledgement counts.
   */
  progressAtMs(stream: Stream): number {
    const { unsettledCount, settledAtMs } = this.#ensureProgress(stream)
    const isWaiting = stream.canSend || stream.isOpening || unsettledCount > 0
    return isWaiting ? this.#settledAtMs : settledAtMs
  }

  #ensureProgress(stream: Stream): Progress {
    const progress = this.#progress.get(stream) ?? { unsettledCount: 0, settledAtMs: NEVER_SETTLED }
    this.#progress.set(stream, progress)
    return progress
  }

  /** Records a message, and returns the token with which the link will report it as settled. */
  add(bytes: number, streams: readonly Stream[]): number {
    const senders = streams.map((stream) => this.#ensureProgress(stream))
    const token = ++this.#lastToken
    this.#byToken.set(token, { bytes, senders })
    this.#bytes += bytes

    for (const progress of senders) {
      progress.unsettledCount++
    }

    return token
  }

  settle(token: number, nowMs: number): void {
    const message = this.#byToken.get(token)
    if (message === undefined) {
      return
    }

    this.#byToken.delete(token)
    this.#bytes -= message.bytes
    this.#settledAtMs = nowMs

    for (const progress of message.senders) {
      progress.unsettledCount--
      progress.settledAtMs = nowMs
    }
  }

  clear(): void {
    this.#byToken.clear()
    this.#bytes = 0
  }
}
