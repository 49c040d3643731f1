// Writes compute's frames to a stream, and reads them back. Each is prefixed with its length.

import { Reader, WireError, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { FrameSplitter } from '../../../protocol/core/base/formats/frame-splitter.ts'
import { KIB, NO_BYTES } from '../../../protocol/core/base/units.ts'
import {
  encodeFrame,
  type Frame,
  tryDecodeFrame,
} from '../../../protocol/features/compute/frames.ts'
import { DATA_BYTES_MAX, HISTORY_ROUNDS_MAX } from '../../../protocol/features/compute/limits.ts'

/**
 * Maximum size of a frame: `DATA_BYTES_MAX` plus room for a base's history and a header. A larger
 * frame resets the stream.
 */
export const FRAME_BYTES_MAX = DATA_BYTES_MAX + 4 * HISTORY_ROUNDS_MAX + KIB
const LENGTH_BYTES = 4
/** For data below this size, a copy is cheaper than a second write. */
const SMALL_DATA_BYTES = KIB

/**
 * Writes one frame. `data` is always the last field of a frame, so we can encode the frame without
 * it, and then write large data separately instead of copying it.
 */
export async function writeFrame(
  writer: WritableStreamDefaultWriter<Uint8Array>,
  frame: Frame,
): Promise<void> {
  const data = 'data' in frame ? frame.data : NO_BYTES

  // The kinds of frame that have no `data` field ignore the empty one that we add here.
  const head = encodeFrame({ ...frame, data: NO_BYTES } as Frame)
  const prefixedHead = new Writer().u32(head.length + data.length).bytes(head)

  if (data.length < SMALL_DATA_BYTES) {
    await writer.write(prefixedHead.bytes(data).done())
  } else {
    await Promise.all([writer.write(prefixedHead.done()), writer.write(data)])
  }
}

/**
 * Yields frames until the stream ends, and throws if the stream fails or a frame is invalid.
 *
 * A large frame arrives in many chunks. `onProgress` is called for each chunk that continues a
 * frame, so that the caller can tell a slow stream from one that has stalled.
 */
export async function* readFrames(
  readable: ReadableStream<Uint8Array>,
  onProgress = () => {},
): AsyncGenerator<Frame, void> {
  const reader = readable.getReader()
  const splitter = new FrameSplitter(LENGTH_BYTES, readFrameSize)

  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    if (splitter.hasPartialFrame) {
      onProgress()
    }

    for (const bytes of splitter.push(next.value)) {
      const frame = tryDecodeFrame(bytes.subarray(LENGTH_BYTES))
      if (frame === undefined) {
        throw new WireError('bad-value')
      }

      yield frame
    }
  }

  if (splitter.hasPartialFrame) {
    throw new WireError('truncated')
  }
}

/** Returns the size of a frame with its length prefix, or undefined if the prefix is incomplete. */
function readFrameSize(prefix: Uint8Array): number | undefined {
  if (prefix.length < LENGTH_BYTES) {
    return undefined
  }

  const length = new Reader(prefix).u32()
  if (length > FRAME_BYTES_MAX) {
    throw new WireError('bad-value')
  }

  return LENGTH_BYTES + length
}
