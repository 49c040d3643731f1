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
import { STREAM_REFUSALS_MAX, STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'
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

interface Turn {
  readonly stream: Stream
  bytesLeft: number
}

export class MessageBuilder {
  readonly #refusals = new Queue<StreamFrame>()
  #overFrame: StreamFrame | undefined
  /** The streams that have control frames to send, in order. */
  readonly #controlQueue = new Set<Stream>()
  /** The streams that have data to send, in the order of their turns. */
  readonly #dataQueue = new Set<Stream>()
  /** The turn that the last message had no room to finish. */
  #unfinishedTurn: Turn | undefined

  /** Schedules whatever the stream has to send. If it is already queued, it keeps its place. */
  queue(stream: Stream): void {
    if (stream.hasControlFrames) {
      this.#controlQueue.add(stream)
    }

    if (stream.canSend) {
      this.#dataQueue.add(stream)
    }
  }

  queueRefusal(stream: number, reason: StreamRefusal): void {
    if (this.#refusals.length < STREAM_REFUSALS_MAX) {
      this.#refusals.push({ kind: 'refuse', stream, reason })
    }
  }

  /** Begins the next message with this `over` frame, which says that all streams are abandoned. */
  queueOver(frame: StreamFrame): void {
    this.#overFrame = frame
  }

  forget(stream: Stream): void {
    this.#controlQueue.delete(stream)
    this.#dataQueue.delete(stream)
  }

  clearRefusals(): void {
    this.#refusals.clear()
  }

  /** Returns the next message from one instance to another, if there is anything to send. */
  next(from: number, to: number, options: BuildOptions): BuiltMessage | undefined {
    const [head] = this.#dataQueue
    const isAlone = head !== undefined && this.#dataQueue.size === 1
    const isCoalescing = options.mayCoalesce && isAlone && hasSmallWrite(head)

    // A message that will be large gets its whole buffer at once, so that it is not copied.
    const isLarge = !isCoalescing && head !== undefined && head.pendingBytes > TURN_BYTES / 2
    const writer = new Writer(isLarge ? STREAMS_MESSAGE_BYTES_MAX : SMALL_BUFFER_BYTES)
    const draft: Draft = { writer, senders: [], drained: [], maybeEnded: [] }

    writeStreamsHeader(from, to, writer)
    if (this.#overFrame !== undefined) {
      writeStreamFrame(this.#overFrame, writer)
      this.#overFrame = undefined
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
      const refusal = this.#refusals.shift()
      if (refusal === undefined) {
        return
      }

      writeStreamFrame(refusal, writer)
    }
  }

  /**
   * Returns false if a control frame did not fit. No data may follow in that case, because a
   * stream's `open` frame must come first.
   */
  #writeControlFrames({ writer, senders, maybeEnded }: Draft): boolean {
    for (const stream of this.#controlQueue) {
      if (freeBytes(writer) < CONTROL_BYTES_MAX) {
        return false
      }

      if (stream.isOpening) {
        senders.push(stream)
      }

      for (const frame of stream.takeControlFrames()) {
        writeStreamFrame(frame, writer)
      }

      this.#controlQueue.delete(stream)
      maybeEnded.push(stream)
    }

    return true
  }

  /** Gives the streams their turns until the message is full. */
  #writeTurns(draft: Draft): void {
    for (const stream of this.#dataQueue) {
      const unfinished = this.#unfinishedTurn
      const turn = unfinished?.stream === stream ? unfinished : { stream, bytesLeft: TURN_BYTES }
      this.#unfinishedTurn = turn

      if (this.#writeTurn(turn, draft) === 'messageFull') {
        return
      }

      // A stream with more data goes to the back of the queue, where this loop reaches it again.
      this.#unfinishedTurn = undefined
      this.#dataQueue.delete(stream)
      this.queue(stream)
    }
  }

  #writeTurn(turn: Turn, { writer, senders, drained }: Draft): 'turnOver' | 'messageFull' {
    const { stream } = turn
    const space = freeBytes(writer) - DATA_HEADER_BYTES
    if (space <= 0) {
      return 'messageFull'
    }

    const bytes = Math.min(stream.sendableBytes, turn.bytesLeft, space)
    if (bytes > 0) {
      const wasFull = stream.isFull
      writeDataHeader(stream.id, bytes, writer)
      stream.moveDataTo(writer, bytes)
      turn.bytesLeft -= bytes
      senders.push(stream)

      if (wasFull && !stream.isFull) {
        drained.push(stream.id)
      }
    }

    if (stream.canSendEnd) {
      if (freeBytes(writer) < END_BYTES) {
        return 'messageFull'
      }

      writeStreamFrame({ kind: 'end', stream: stream.id }, writer)
      stream.onEndSent()
      senders.push(stream)

      return 'turnOver'
    }

    const isTurnOver = stream.sendableBytes === 0 || turn.bytesLeft === 0
    return isTurnOver ? 'turnOver' : 'messageFull'
  }
}

/** True if the stream's data would not fill a message, and more may follow. */
function hasSmallWrite(stream: Stream): boolean {
  return stream.pendingBytes < TURN_BYTES && !stream.isFull && !stream.canSendEnd
}

function freeBytes(writer: Writer): number {
  return STREAMS_MESSAGE_BYTES_MAX - writer.length
}
