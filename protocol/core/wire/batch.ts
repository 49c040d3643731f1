// A WebSocket message contains either one frame or a batch of frames. Batching saves money, because
// Cloudflare charges per message.

import { unlessMalformed } from '../base/basic-codecs.ts'
import { Reader, WireError, Writer } from '../base/bytes.ts'
import { FRAME } from './frame-registry.ts'

/**
 * Maximum size of a WebSocket message. It is one byte below 64 KiB, so that the length of a batched
 * frame fits into 16 bits. Large messages are more efficient, because each message costs the
 * Durable Object about 50 µs regardless of its size. However, no single message may block the
 * object for long. Larger messages are refused as `too-large`.
 */
export const MESSAGE_BYTES_MAX = 65_535

/**
 * Maximum number of frames per batch. A busy sender produces 64 small frames in 5 ms. A larger
 * batch is malformed.
 */
export const BATCH_FRAMES_MAX = 64

/** In a batch, each frame is preceded by its length. */
export const FRAME_LENGTH_BYTES = 2

/**
 * Returns the frames of a message, as views of it. Throws a WireError if a batch is empty, nested
 * or too long.
 */
export function splitFrames(message: Uint8Array): readonly Uint8Array[] {
  if (message.length === 0) {
    throw new WireError('empty')
  }

  if (message[0] !== FRAME.batch) {
    return [message]
  }

  const reader = new Reader(message.subarray(1))
  const frames: Uint8Array[] = []

  while (reader.remaining > 0) {
    const frame = reader.bytes(reader.u16())
    if (frame.length === 0) {
      throw new WireError('empty')
    }

    const isNested = frame[0] === FRAME.batch
    if (isNested || frames.length === BATCH_FRAMES_MAX) {
      throw new WireError('bad-value')
    }

    frames.push(frame)
  }

  if (frames.length === 0) {
    throw new WireError('empty')
  }

  return frames
}

/** Like `splitFrames`, but returns undefined if the message is malformed. */
export function trySplitFrames(message: Uint8Array): readonly Uint8Array[] | undefined {
  return unlessMalformed(() => splitFrames(message))
}

/** A frame as a list of byte arrays that have not been concatenated yet. */
export type Pieces = readonly Uint8Array[]
type EncodedFrame = Uint8Array | Pieces

/**
 * Packs the frames, in order, into as few messages as possible. A frame that is alone in its
 * message is not copied.
 */
export function packMessages(frames: readonly Uint8Array[]): Uint8Array[] {
  const messages: Uint8Array[] = []
  let start = 0

  while (start < frames.length) {
    const { end, bytes } = measureBatch(frames, start, MESSAGE_BYTES_MAX)
    if (end - start === 1) {
      messages.push(frames[start] as Uint8Array)
    } else {
      messages.push(writeMessage(frames, start, end, new Uint8Array(bytes)))
    }

    start = end
  }

  return messages
}

/**
 * Packs the leading frames into a single message. It takes as many frames as fit into `bytesMax`,
 * but at least one. `allocate` provides the buffer. It is asked for the size of a batch, of which
 * a single frame uses all but three bytes.
 */
export function packLeadingFrames(
  frames: readonly Pieces[],
  bytesMax: number,
  allocate: (bytes: number) => Uint8Array<ArrayBuffer>,
): { readonly message: Uint8Array; readonly count: number } {
  const { end, bytes } = measureBatch(frames, 0, bytesMax)
  const message = writeMessage(frames, 0, end, allocate(bytes))
  return { message, count: end }
}

/**
 * Finds the frames that fit into one message, beginning at `start`. Returns the index after the
 * last frame that fits, and the length of a batch of these frames.
 */
function measureBatch(frames: readonly EncodedFrame[], start: number, bytesMax: number) {
  let end = start
  let bytes = 1 // The batch's type.

  while (end < frames.length && end - start < BATCH_FRAMES_MAX) {
    const frameBytes = FRAME_LENGTH_BYTES + frameLength(frames[end] as EncodedFrame)
    const isFirst = end === start
    if (!isFirst && bytes + frameBytes > bytesMax) {
      break
    }

    bytes += frameBytes
    end++
  }

  return { end, bytes }
}

/** Writes a single frame as it is, and several as a batch. */
function writeMessage(
  frames: readonly EncodedFrame[],
  start: number,
  end: number,
  buffer: Uint8Array<ArrayBuffer>,
): Uint8Array {
  const writer = new Writer(buffer)
  const isBatch = end - start > 1
  if (isBatch) {
    writer.u8(FRAME.batch)
  }

  for (let index = start; index < end; index++) {
    const frame = frames[index] as EncodedFrame
    if (isBatch) {
      writer.u16(frameLength(frame))
    }

    if (frame instanceof Uint8Array) {
      writer.bytes(frame)
    } else {
      for (const piece of frame) {
        writer.bytes(piece)
      }
    }
  }

  return writer.done()
}

function frameLength(frame: EncodedFrame): number {
  if (frame instanceof Uint8Array) {
    return frame.length
  }

  return frame.reduce((sum, { length }) => sum + length, 0)
}
