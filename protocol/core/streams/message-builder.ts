// Builds the messages of the streams lane. Control frames come first, followed by data from the
// streams in round-robin order. In each turn, a stream may send as many bytes as fit into one
// message, so the bandwidth is shared equally. Idle streams are not in the rotation.
//
// Each message begins with the instance numbers of both sides, by which they notice each other's
// restarts.
//
// A stream's `pendingBytes` wait to be sent, and its `sendableBytes` are the part that the peer
// has room for. A stream is *full* when so much is pending that its writer should pause.

import { Queue } from '../base/containers/queue.ts'
import { Writer } from '../base/formats/bytes.ts'
import {
  DATA_HEADER_BYTES,
  FRAME_BYTES_MAX,
  MESSAGE_HEADER_BYTES,
  type StreamFrame,
  type StreamRefusal,
  writeDataHeader,
  writeStreamFrame,
  writeStreamsHeader,
} from './frames.ts'
import { QUEUED_REFUSALS_MAX, STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'
import type { Stream } from './stream.ts'

/** A stream has at most one pending control frame of each kind. */
const CONTROL_BYTES_MAX =
  FRAME_BYTES_MAX.open +
  FRAME_BYTES_MAX.accept +
  FRAME_BYTES_MAX.confirm +
  FRAME_BYTES_MAX.reset +
  FRAME_BYTES_MAX.stop +
  FRAME_BYTES_MAX.window
/** The most data that a stream sends in one turn. */
const TURN_BYTES = STREAMS_MESSAGE_BYTES_MAX - MESSAGE_HEADER_BYTES - DATA_HEADER_BYTES
/** The initial buffer size for a message with little data. The buffer grows if needed. */
const SMALL_BUFFER_BYTES = 256

export interface BuiltMessage {
  readonly message: Uint8Array
  /**
   * The streams with an `open`, `data` or `end` frame in the message. When the peer acknowledges
   * the message, the caller records that these streams have made progress.
   */
  readonly senders: readonly Stream[]
  /** The streams that were full and now have space, so their writers must be woken. */
  readonly drained: readonly Stream[]
  /** The streams with control frames in the message. The caller forgets those that are finished. */
  readonly controlSenders: readonly Stream[]
}

interface BuildOptions {
  readonly bytesMax: number
  /**
   * If only one stream has data, and too little to fill a message, that data is held back. The
   * caller must then ask again without this, at the latest when the lane has become empty.
   */
  readonly mayCoalesce: boolean
  /** The header is sent even if there are no frames. */
  readonly allowsEmpty: boolean
}

/** A message that is being written. */
interface Draft extends Omit<BuiltMessage, 'message'> {
  readonly writer: Writer
  readonly bytesMax: number
  readonly senders: Stream[]
  readonly drained: Stream[]
  readonly controlSenders: Stream[]
}

interface Turn {
  readonly stream: Stream
  bytesLeft: number
}

export class MessageBuilder {
  readonly #refusals = new Queue<StreamFrame>()
  #abandonFrame: StreamFrame | undefined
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

  queueRefusal(streamId: number, reason: StreamRefusal): void {
    if (this.#refusals.length < QUEUED_REFUSALS_MAX) {
      this.#refusals.push({ kind: 'refuse', stream: streamId, reason })
    }
  }

  /** Begins the next message with this `abandon` frame, which ends all earlier streams. */
  queueAbandon(frame: StreamFrame): void {
    this.#abandonFrame = frame
  }

  forget(stream: Stream): void {
    this.#controlQueue.delete(stream)
    this.#dataQueue.delete(stream)
  }

  clearRefusals(): void {
    this.#refusals.clear()
  }

  /** Returns the next message, if there is anything to send. */
  next(ownInstance: number, peerInstance: number, options: BuildOptions): BuiltMessage | undefined {
    const { bytesMax } = options
    const [first] = this.#dataQueue
    const isAlone = first !== undefined && this.#dataQueue.size === 1
    const holdsDataBack = options.mayCoalesce && isAlone && hasSmallWrite(first, bytesMax)

    // A message that will be large gets its whole buffer at once, so that it is not copied.
    const isLarge = !holdsDataBack && first !== undefined && first.pendingBytes > bytesMax / 2
    const writer = new Writer(isLarge ? bytesMax : SMALL_BUFFER_BYTES)
    const draft: Draft = { writer, bytesMax, senders: [], drained: [], controlSenders: [] }

    writeStreamsHeader(ownInstance, peerInstance, writer)
    if (this.#abandonFrame !== undefined) {
      writeStreamFrame(this.#abandonFrame, writer)
      this.#abandonFrame = undefined
    }

    this.#writeRefusals(draft)
    const wroteAllControlFrames = this.#writeControlFrames(draft)
    if (wroteAllControlFrames && !holdsDataBack) {
      this.#writeTurns(draft)
    }

    if (writer.length === MESSAGE_HEADER_BYTES && !options.allowsEmpty) {
      return undefined
    }

    return { ...draft, message: writer.done() }
  }

  #writeRefusals(draft: Draft): void {
    while (freeBytes(draft) >= FRAME_BYTES_MAX.refuse) {
      const refusal = this.#refusals.shift()
      if (refusal === undefined) {
        return
      }

      writeStreamFrame(refusal, draft.writer)
    }
  }

  /**
   * Returns false if a control frame did not fit. No data may follow in that case, because a
   * stream's `open` frame must come first.
   */
  #writeControlFrames(draft: Draft): boolean {
    const { writer, senders, controlSenders } = draft

    for (const stream of this.#controlQueue) {
      if (freeBytes(draft) < CONTROL_BYTES_MAX) {
        return false
      }

      if (stream.isOpening) {
        senders.push(stream)
      }

      for (const frame of stream.takeControlFrames()) {
        writeStreamFrame(frame, writer)
      }

      this.#controlQueue.delete(stream)
      controlSenders.push(stream)
    }

    return true
  }

  /** Gives the streams their turns until the message is full. */
  #writeTurns(draft: Draft): void {
    for (let turn = this.#nextTurn(); turn !== undefined; turn = this.#nextTurn()) {
      if (this.#writeTurn(turn, draft) === 'messageFull') {
        this.#unfinishedTurn = turn
        return
      }

      // A stream with more data goes to the back of the queue.
      this.#unfinishedTurn = undefined
      this.#dataQueue.delete(turn.stream)
      this.queue(turn.stream)
    }
  }

  /** Returns the turn of the stream at the front of the queue, which may have begun already. */
  #nextTurn(): Turn | undefined {
    const [stream] = this.#dataQueue
    if (stream === undefined) {
      return undefined
    }

    const unfinished = this.#unfinishedTurn
    return unfinished?.stream === stream ? unfinished : { stream, bytesLeft: TURN_BYTES }
  }

  #writeTurn(turn: Turn, draft: Draft): 'turnOver' | 'messageFull' {
    const { writer, senders, drained } = draft
    const { stream } = turn
    const space = freeBytes(draft) - DATA_HEADER_BYTES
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
        drained.push(stream)
      }
    }

    if (stream.canSendEnd) {
      if (freeBytes(draft) < FRAME_BYTES_MAX.end) {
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
function hasSmallWrite(stream: Stream, messageBytes: number): boolean {
  const dataBytes = messageBytes - MESSAGE_HEADER_BYTES - DATA_HEADER_BYTES
  return stream.pendingBytes < dataBytes && !stream.isFull && !stream.canSendEnd
}

function freeBytes({ writer, bytesMax }: Draft): number {
  return bytesMax - writer.length
}
