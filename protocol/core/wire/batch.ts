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

const LENGTH_BYTES = 2

/**
 * Returns the frames of a message, as views of it. Throws a WireError if a batch is empty, nested
 * or too long.
 */
export function framesOf(message: Uint8Array): readonly Uint8Array[] {
  if (message[0] !== FRAME.batch) {
    if (message.length === 0) {
      throw new WireError('empty')
    }

    return [message]
  }

  const from = new Reader(message.subarray(1))
  const frames: Uint8Array[] = []

  while (from.remaining > 0) {
    const frame = from.bytes(from.u16())
    if (frame.length === 0) {
      throw new WireError('empty')
    }

    if (frame[0] === FRAME.batch || frames.length === BATCH_FRAMES_MAX) {
      throw new WireError('bad-value')
    }

    frames.push(frame)
  }

  if (frames.length === 0) {
    throw new WireError('empty')
  }

  return frames
}

export function tryFramesOf(message: Uint8Array): readonly Uint8Array[] | undefined {
  return unlessMalformed(() => framesOf(message))
}

/** A frame as a list of byte arrays that have not been concatenated yet. */
export type Pieces = readonly Uint8Array[]
type Frame = Uint8Array | Pieces

/**
 * Packs the frames, in order, into as few messages as possible. A frame that is alone in its
 * message is not copied.
 */
export function messagesOf(frames: readonly Uint8Array[]): Uint8Array[] {
  const messages: Uint8Array[] = []
  for (let from = 0; from < frames.length; ) {
    const { to, bytes } = fitting(frames, from, MESSAGE_BYTES_MAX)
    const isAlone = to - from === 1
    messages.push(
      isAlone ? (frames[from] as Uint8Array) : join(frames, from, to, new Uint8Array(bytes)),
    )
    from = to
  }

  return messages
}

/**
 * Packs the leading frames into a single message. It takes as many frames as fit into `bytesMax`,
 * but at least one. `allocate` provides the message's buffer.
 */
export function packMessage(
  frames: readonly Pieces[],
  bytesMax: number,
  allocate: (bytes: number) => Uint8Array<ArrayBuffer>,
): { readonly message: Uint8Array; readonly count: number } {
  const { to, bytes } = fitting(frames, 0, bytesMax)
  return { message: join(frames, 0, to, allocate(bytes)), count: to }
}

/**
 * Finds the frames that fit into one message, starting at `from`. Returns the index after the last
 * frame that fits, and the message's length.
 */
function fitting(frames: readonly Frame[], from: number, bytesMax: number) {
  let to = from
  let bytes = 1

  while (to < frames.length && to - from < BATCH_FRAMES_MAX) {
    const more = LENGTH_BYTES + lengthOf(frames[to] as Frame)
    if (to > from && bytes + more > bytesMax) {
      break
    }

    bytes += more
    to++
  }

  return { to, bytes }
}

function join(
  frames: readonly Frame[],
  from: number,
  to: number,
  buffer: Uint8Array<ArrayBuffer>,
): Uint8Array {
  const writer = new Writer(buffer)
  const isBatch = to - from > 1
  if (isBatch) {
    writer.u8(FRAME.batch)
  }

  for (let i = from; i < to; i++) {
    const frame = frames[i] as Frame
    if (isBatch) {
      writer.u16(lengthOf(frame))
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

function lengthOf(frame: Frame): number {
  if (frame instanceof Uint8Array) {
    return frame.length
  }

  return frame.reduce((sum, { length }) => sum + length, 0)
}
