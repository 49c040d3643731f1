// Builds the messages of the streams lane. Control frames come first, followed by data from the
// streams in round-robin order. In each turn, a stream may send as many bytes as fit into one
// message, so the bandwidth is shared equally. Idle streams are not in the rotation.
//
// The *streams lane* is the ordered part of a link that all streams share. Each message begins with
// the *instance numbers* of both sides, by which they notice each other's restarts.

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
/** The most data that a stream sends in one turn. */
const TURN_BYTES = STREAMS_MESSAGE_BYTES_MAX - HEADER_BYTES - DATA_HEADER_BYTES
/**
 * Forgotten streams are purged from the queues once there are at least this many, and they make up
 * half of the entries.
 */
const PURGE_THRESHOLD = 1_024
/** The initial buffer size for a message with little data. The buffer grows if needed. */
const SMALL_BUFFER_BYTES = 256

export interface BuiltMessage {
  readonly message: Uint8Array
  /** The streams that have an `open`, `data` or `end` frame in this message. */
  readonly senders: readonly Stream[]
  /** Streams that were full and can be written to again. */
  readonly drained: readonly number[]
  /** Streams that may have ended. */
  readonly maybeEnded: readonly Stream[]
}

interface BuildOptions {
  /** If only one stream has data, that stream may wait until it can fill a message. */
  readonly mayCoalesce: boolean
  /** The header is sent even if there are no frames. */
  readonly allowsEmpty: boolean
}

/** A message that is being written. */
interface Draft extends Omit<BuiltMessage, 'message'> {
  readonly writer: Writer
  readonly senders: Stream[]
  readonly drained: number[]
  readonly maybeEnded: Stream[]
}

export class MessageBuilder {
  /** The `refuse` frames that wait to be sent. */
  readonly refusals = new Queue<{ readonly id: number; readonly reason: StreamRefusal }>()
  /**
   * An `over` frame, which tells the peer that we have abandoned all streams. machine.ts sets it,
   * and the next message takes it.
   */
  overFrame: StreamFrame | undefined
  /** The streams that have control frames to send. */
  readonly #controlQueue = new Queue<Stream>()
  /** The streams that have data to send, in the order of their turns. */
  readonly #dataQueue = new Queue<Stream>()
  /** The number of streams that have ended in the queues since the last purge. */
  #forgottenCount = 0

  /** Schedules the stream's pending control frames. */
  queueControl(stream: Stream): void {
    if (stream.isControlQueued || !stream.hasControlFrames) {
      return
    }

    stream.isControlQueued = true
    this.#controlQueue.push(stream)
  }

  /** Schedules the stream for a turn, if it has data to send. */
  queueData(stream: Stream): void {
    if (stream.isDataQueued || !stream.canSend) {
      return
    }

    stream.isDataQueued = true
    this.#dataQueue.push(stream)
  }

  /**
   * Marks an ended stream. Its queue entries are skipped, and purged once there are many of them.
   */
  forget(stream: Stream): void {
    stream.isForgotten = true

    if (!stream.isControlQueued && !stream.isDataQueued) {
      return
    }

    this.#forgottenCount++
    const queuedCount = this.#controlQueue.length + this.#dataQueue.length
    const isWorthPurging =
      this.#forgottenCount >= PURGE_THRESHOLD && this.#forgottenCount * 2 >= queuedCount
    if (!isWorthPurging) {
      return
    }

    this.#forgottenCount = 0
    this.#controlQueue.retain(({ isForgotten }) => !isForgotten)
    this.#dataQueue.retain(({ isForgotten }) => !isForgotten)
  }

  clear(): void {
    this.refusals.clear()
    this.#controlQueue.clear()
    this.#dataQueue.clear()
    this.#forgottenCount = 0
  }

  /** Returns the next message from one instance to another, if there is anything to send. */
  next(from: number, to: number, options: BuildOptions): BuiltMessage | undefined {
    const head = this.#dataQueue.at(0)
    const isCoalescing = options.mayCoalesce && this.#hasOnlySmallWrite()

    // A message that will be large gets its whole buffer at once, so that it is not copied.
    const isLarge = !isCoalescing && head !== undefined && head.pendingBytes > TURN_BYTES / 2
    const writer = new Writer(isLarge ? STREAMS_MESSAGE_BYTES_MAX : SMALL_BUFFER_BYTES)
    const draft: Draft = { writer, senders: [], drained: [], maybeEnded: [] }

    writeStreamsHeader(from, to, writer)
    if (this.overFrame !== undefined) {
      writeStreamFrame(this.overFrame, writer)
      this.overFrame = undefined
    }

    this.#writeRefusals(draft)
    const wroteAllControlFrames = this.#writeControlFrames(draft)
    if (wroteAllControlFrames && !isCoalescing) {
      this.#writeTurns(draft)
    }

    if (writer.length === HEADER_BYTES && !options.allowsEmpty) {
      return undefined
    }

    return { ...draft, message: writer.done() }
  }

  #writeRefusals({ writer }: Draft): void {
    while (freeBytes(writer) >= REFUSE_BYTES) {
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
    while (this.#controlQueue.length > 0) {
      if (freeBytes(writer) < CONTROL_BYTES_MAX) {
        return false
      }

      const stream = this.#controlQueue.shift() as Stream
      stream.isControlQueued = false

      if (stream.isForgotten) {
        continue
      }

      if (stream.dueOpenLabel !== undefined) {
        senders.push(stream)
      }

      this.#writeDueFrames(stream, writer)
      maybeEnded.push(stream)
    }

    return true
  }

  /** Writes the stream's pending control frames, and marks them as sent. */
  #writeDueFrames(stream: Stream, writer: Writer): void {
    const { id, dueOpenLabel, dueResetCode, dueStopCode } = stream
    if (dueOpenLabel !== undefined) {
      writeStreamFrame({ kind: 'open', stream: id, label: dueOpenLabel }, writer)
    }

    if (stream.isAcceptDue) {
      writeStreamFrame({ kind: 'accept', stream: id }, writer)
    }

    if (stream.isConfirmDue && stream.mayConfirm) {
      writeStreamFrame({ kind: 'confirm', stream: id }, writer)
      stream.isConfirmDue = false
    }

    if (dueResetCode !== undefined) {
      writeStreamFrame({ kind: 'reset', stream: id, code: dueResetCode }, writer)
    }

    if (dueStopCode !== undefined) {
      writeStreamFrame({ kind: 'stop', stream: id, code: dueStopCode }, writer)
    }

    if (stream.isWindowDue) {
      writeStreamFrame({ kind: 'window', stream: id, moreBytes: stream.grantCredit() }, writer)
    }

    stream.dueOpenLabel = undefined
    stream.dueResetCode = undefined
    stream.dueStopCode = undefined
    stream.isWindowDue = false
    stream.isAcceptDue = false
  }

  /** True if a single stream has data, and would not fill a message with it. */
  #hasOnlySmallWrite(): boolean {
    const head = this.#dataQueue.at(0)
    if (head === undefined || this.#dataQueue.length > 1) {
      return false
    }

    return head.pendingBytes < TURN_BYTES && !head.isFull && !head.canSendEnd
  }

  /** Gives the streams their turns until the message is full. One with more data queues again. */
  #writeTurns(draft: Draft): void {
    while (this.#dataQueue.length > 0) {
      const stream = this.#dataQueue.at(0) as Stream
      const isTurnOver = stream.isForgotten || this.#writeTurn(stream, draft)
      if (!isTurnOver) {
        return
      }

      this.#dataQueue.shift()
      stream.isDataQueued = false
      stream.turnBytesLeft = 0

      if (!stream.isForgotten) {
        this.queueData(stream)
      }
    }
  }

  /** Returns false if the message is full, in which case the turn continues in the next message. */
  #writeTurn(stream: Stream, { writer, senders, drained }: Draft): boolean {
    const isNewTurn = stream.turnBytesLeft === 0
    if (isNewTurn) {
      stream.turnBytesLeft = TURN_BYTES
    }

    const space = freeBytes(writer) - DATA_HEADER_BYTES
    if (space <= 0) {
      return false
    }

    const bytes = Math.min(stream.sendableBytes, stream.turnBytesLeft, space)
    if (bytes > 0) {
      const wasFull = stream.isFull
      writeDataHeader(stream.id, bytes, writer)
      stream.moveDataTo(writer, bytes)
      stream.turnBytesLeft -= bytes
      senders.push(stream)

      if (wasFull && !stream.isFull) {
        drained.push(stream.id)
      }
    }

    if (stream.canSendEnd) {
      if (freeBytes(writer) < END_BYTES) {
        return false
      }

      writeStreamFrame({ kind: 'end', stream: stream.id }, writer)
      stream.sending = 'unconfirmed'
      senders.push(stream)

      return true
    }

    const isTurnOver = stream.sendableBytes === 0 || stream.turnBytesLeft === 0
    return isTurnOver
  }
}

function freeBytes(writer: Writer): number {
  return STREAMS_MESSAGE_BYTES_MAX - writer.length
}
