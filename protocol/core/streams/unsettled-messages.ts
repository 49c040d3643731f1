// Tracks the messages that the streams have given to their link, until the peer has acknowledged
// (or *settled*) them. That limits how much is queued in the link, and shows which streams are
// making progress.

import { STREAMS_UNSETTLED_BYTES_MAX, STREAMS_UNSETTLED_MESSAGES_MAX } from './limits.ts'
import type { Stream } from './stream.ts'

interface UnsettledMessage {
  readonly bytes: number
  /** The streams that have an `open`, `data` or `end` frame among this message's frames. */
  readonly senders: readonly Stream[]
}

export class UnsettledMessages {
  /** When the peer last acknowledged any message. */
  settledAtMs = Number.NEGATIVE_INFINITY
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

  /** Records a message, and returns the token with which the link will report it as settled. */
  add(bytes: number, senders: readonly Stream[]): number {
    const token = ++this.#lastToken
    this.#byToken.set(token, { bytes, senders })
    this.#bytes += bytes

    for (const stream of senders) {
      stream.unsettledMessages++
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
    this.settledAtMs = nowMs

    for (const stream of message.senders) {
      stream.unsettledMessages--
      stream.settledAtMs = nowMs
    }
  }

  clear(): void {
    this.#byToken.clear()
    this.#bytes = 0
  }
}
