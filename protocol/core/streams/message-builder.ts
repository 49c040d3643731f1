// Builds the messages of the streams lane. Control frames come first, followed by data from the
// streams in round-robin order. In each turn, a stream may send as many bytes as fit into one
// message, so the bandwidth is shared equally. Idle streams are not in the rotation.

import { Writer } from '../base/bytes.ts'
import { Queue } from '../base/queue.ts'
import {
  DATA_HEADER_BYTES,
  END_BYTES,
  type StreamFrame,
  type StreamRefusal,
  writeDataHeader,
  writeStreamFrame,
  writeStreamsHeader,
} from './frames.ts'
import { STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'
import type { Stream } from './stream.ts'

/** Maximum length of a stream's label in UTF-8 bytes, limited by its one-byte length field. */
const STREAM_LABEL_BYTES_MAX = 255

const HEADER_BYTES = 8
const REFUSE_BYTES = 6
/**
 * Maximum total size of one stream's pending control frames: `open` with its label; `reset`, `stop`
 * and `window` (9 bytes each); `accept` and `confirm` (5 bytes each).
 */
const CONTROL_BYTES_MAX = 6 + STREAM_LABEL_BYTES_MAX + 27 + 10
const TURN_BYTES = STREAMS_MESSAGE_BYTES_MAX - HEADER_BYTES - DATA_HEADER_BYTES
/**
 * Ended streams are purged from the queues once there are at least this many, and they make up half
 * of the entries.
 */
const GONE_MAX = 1_024
/** The initial buffer size for a message with little data. The buffer grows if needed. */
const SMALL_BYTES = 256

export interface BuiltMessage {
  readonly message: Uint8Array
  /** The streams that have an `open`, `data` or `end` frame in this message. */
  readonly senders: readonly Stream[]
  /** Streams that were full and can be written to again. */
  readonly drained: readonly number[]
  /** Streams that may have ended. */
  readonly maybeEnded: readonly Stream[]
}

interface Draft extends Omit<BuiltMessage, 'message'> {
  readonly writer: Writer
  readonly senders: Stream[]
  readonly drained: number[]
  readonly maybeEnded: Stream[]
}

export class MessageBuilder {
  readonly refusals = new Queue<{ readonly id: number; readonly reason: StreamRefusal }>()
  over: StreamFrame | undefined
  readonly #urgent = new Queue<Stream>()
  readonly #ring = new Queue<Stream>()
  #gone = 0

  /** Schedules the stream's pending control frames. */
  queueControl(stream: Stream): void {
    if (stream.urgent || !stream.owes) {
      return
    }

    stream.urgent = true
    this.#urgent.push(stream)
  }

  /** Schedules the stream for a turn, if it has data to send. */
  offer(stream: Stream): void {
    if (stream.isScheduled || !stream.ready) {
      return
    }

    stream.isScheduled = true
    this.#ring.push(stream)
  }

  /**
   * Marks an ended stream. Its queue entries are skipped, and purged once there are many of them.
   */
  forget(stream: Stream): void {
    stream.gone = true

    if (!stream.urgent && !stream.isScheduled) {
      return
    }

    if (++this.#gone < GONE_MAX || this.#gone * 2 < this.#urgent.length + this.#ring.length) {
      return
    }

    this.#gone = 0
    this.#urgent.retain(({ gone }) => !gone)
    this.#ring.retain(({ gone }) => !gone)
  }

  clear(): void {
    this.refusals.clear()
    this.#urgent.clear()
    this.#ring.clear()
    this.#gone = 0
  }

  /**
   * Returns the next message, if there is anything to send. If `mayCoalesce` is true and only one
   * stream has data, that stream waits until it can fill a message. With `evenEmpty`, the header is
   * sent even if there are no frames.
   */
  next(
    from: number,
    to: number,
    how: { mayCoalesce: boolean; evenEmpty: boolean },
  ): BuiltMessage | undefined {
    const head = this.#ring.at(0)
    const waits = how.mayCoalesce && this.#mayWait()
    const isLarge = !waits && head !== undefined && head.pendingBytes > TURN_BYTES / 2
    const writer = new Writer(isLarge ? STREAMS_MESSAGE_BYTES_MAX : SMALL_BYTES)
    const draft: Draft = { writer, senders: [], drained: [], maybeEnded: [] }
    writeStreamsHeader(from, to, writer)

    if (this.over !== undefined) {
      writeStreamFrame(this.over, writer)
    }

    this.over = undefined
    this.#writeRefusals(draft)

    if (this.#writeControlFrames(draft) && !waits) {
      this.#writeTurns(draft)
    }

    if (writer.length === HEADER_BYTES && !how.evenEmpty) {
      return undefined
    }

    return { ...draft, message: writer.done() }
  }

  #writeRefusals({ writer }: Draft): void {
    while (STREAMS_MESSAGE_BYTES_MAX - writer.length >= REFUSE_BYTES) {
      const refusal = this.refusals.shift()
      if (refusal === undefined) {
        return
      }

      writeStreamFrame({ kind: 'refuse', stream: refusal.id, reason: refusal.reason }, writer)
    }
  }

  /**
   * Returns false if a control frame did not fit. No data may follow in that case, because a
   * stream's `open` frame must come first.
   */
  #writeControlFrames({ writer, senders, maybeEnded }: Draft): boolean {
    for (let stream = this.#urgent.at(0); stream !== undefined; stream = this.#urgent.at(0)) {
      if (STREAMS_MESSAGE_BYTES_MAX - writer.length < CONTROL_BYTES_MAX) {
        return false
      }

      this.#urgent.shift()
      stream.urgent = false

      if (stream.gone) {
        continue
      }

      if (stream.openDue !== undefined) {
        senders.push(stream)
      }

      this.#writeDueFrames(stream, writer)
      maybeEnded.push(stream)
    }

    return true
  }

  #writeDueFrames(stream: Stream, writer: Writer): void {
    const { id, openDue, resetDue, stopDue } = stream
    if (openDue !== undefined) {
      writeStreamFrame({ kind: 'open', stream: id, label: openDue }, writer)
    }

    if (stream.acceptDue) {
      writeStreamFrame({ kind: 'accept', stream: id }, writer)
    }

    if (stream.confirmDue && stream.mayConfirm) {
      writeStreamFrame({ kind: 'confirm', stream: id }, writer)
      stream.confirmDue = false
    }

    if (resetDue !== undefined) {
      writeStreamFrame({ kind: 'reset', stream: id, code: resetDue }, writer)
    }

    if (stopDue !== undefined) {
      writeStreamFrame({ kind: 'stop', stream: id, code: stopDue }, writer)
    }

    if (stream.windowDue) {
      writeStreamFrame({ kind: 'window', stream: id, moreBytes: stream.grant() }, writer)
    }

    stream.openDue = stream.resetDue = stream.stopDue = undefined
    stream.windowDue = stream.acceptDue = false
  }

  #mayWait(): boolean {
    const [head, second] = [this.#ring.at(0), this.#ring.at(1)]
    if (head === undefined || second !== undefined) {
      return false
    }

    return head.pendingBytes < TURN_BYTES && !head.full && !head.endReady
  }

  #writeTurns(draft: Draft): void {
    for (let stream = this.#ring.at(0); stream !== undefined; stream = this.#ring.at(0)) {
      if (!stream.gone && !this.#writeTurn(stream, draft)) {
        return
      }

      this.#ring.shift()
      stream.isScheduled = false
      stream.turnBytes = 0

      if (!stream.gone) {
        this.offer(stream)
      }
    }
  }

  /** Returns false if the message is full, in which case the turn continues in the next message. */
  #writeTurn(stream: Stream, { writer, senders, drained }: Draft): boolean {
    if (stream.turnBytes === 0) {
      stream.turnBytes = TURN_BYTES
    }

    const space = STREAMS_MESSAGE_BYTES_MAX - writer.length - DATA_HEADER_BYTES
    if (space <= 0) {
      return false
    }

    const bytes = Math.min(stream.sendableBytes, stream.turnBytes, space)
    if (bytes > 0) {
      const full = stream.full
      writeDataHeader(stream.id, bytes, writer)
      stream.moveTo(writer, bytes)
      stream.turnBytes -= bytes
      senders.push(stream)

      if (full && !stream.full) {
        drained.push(stream.id)
      }
    }

    if (stream.endReady) {
      if (STREAMS_MESSAGE_BYTES_MAX - writer.length < END_BYTES) {
        return false
      }

      writeStreamFrame({ kind: 'end', stream: stream.id }, writer)
      stream.sending = 'unconfirmed'
      senders.push(stream)

      return true
    }

    return stream.sendableBytes === 0 || stream.turnBytes === 0
  }
}
