// A WebSocket message contains either one frame or a batch of frames. Batching saves money, because
// Cloudflare charges per message.

import { unlessMalformed } from '../base/formats/basic-codecs.ts'
import { Reader, WireError, Writer } from '../base/formats/bytes.ts'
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

/**
 * Packs the frames, in order, into as few messages as possible. A frame that is alone in its
 * message is not copied.
 */
export function packMessages(frames: readonly Uint8Array[]): Uint8Array[] {
  const messages: Uint8Array[] = []
  let start = 0

  while (start < frames.length) {
    const { end, bytes } = measureBatch(frames, start)
    if (end - start === 1) {
      messages.push(frames[start] as Uint8Array)
    } else {
      messages.push(writeBatch(frames.slice(start, end), bytes))
    }

    start = end
  }

  return messages
}

/**
 * Finds the frames that fit into one message, beginning at `start`. Returns the index after the
 * last frame that fits, and the length of a batch of these frames.
 */
function measureBatch(frames: readonly Uint8Array[], start: number) {
  let end = start
  let bytes = 1 // The batch's type.

  while (end < frames.length && end - start < BATCH_FRAMES_MAX) {
    const frameBytes = FRAME_LENGTH_BYTES + (frames[end] as Uint8Array).length
    const isFirst = end === start
    if (!isFirst && bytes + frameBytes > MESSAGE_BYTES_MAX) {
      break
    }

    bytes += frameBytes
    end++
  }

  return { end, bytes }
}

function writeBatch(frames: readonly Uint8Array[], bytes: number): Uint8Array {
  const writer = new Writer(new Uint8Array(bytes)).u8(FRAME.batch)
  for (const frame of frames) {
    writer.u16(frame.length).bytes(frame)
  }

  return writer.done()
}
