
import { FrameSplitter } from '../../protocol/core/base/frame-splitter.ts'
import { badValue } from '../../protocol/core/base/codec.ts'
import { Reader } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { encodeFrame, type Frame, tryDecodeFrame } from '../../protocol/compute/frames.ts'
import { FRAME_BYTES_MAX } from '../../protocol/compute/limits.ts'
import { WireError, Writer } from '../../protocol/core/base/bytes.ts'


/**
 * Writes a frame, prefixed with its length in four bytes. `data` is always the last field, so it can be
 * written without a copy.
 */
export async function writeFrame(
  writer: WritableStreamDefaultWriter<Uint8Array>,
  frame: Frame,
): Promise<void> {
  const data = 'data' in frame ? frame.data : NO_BYTES
  const head = encodeFrame({ ...frame, data: NO_BYTES } as Frame)
  const first = new Writer().u32(head.length + data.length).bytes(head)
  if (data.length < 1_024) await writer.write(first.bytes(data).done())
  else await Promise.all([writer.write(first.done()), writer.write(data)])
}

/**
 * Yields frames until the stream ends, and throws if the stream fails or a frame is invalid. `onProgress` is
 * called for each further chunk of a large frame.
 */
export async function* readFrames(
  readable: ReadableStream<Uint8Array>,
  onProgress = () => {},
): AsyncGenerator<Frame, void> {
  const reader = readable.getReader()
const splitter = new FrameSplitter(4, (header) => {
if (header.length < 4) return undefined
const length = new Reader(header).u32()
return length <= FRAME_BYTES_MAX ? 4 + length : badValue()
})
for (let next = await reader.read(); !next.done; next = await reader.read()) {
if (splitter.hasPartialFrame) onProgress()
for (const bytes of splitter.push(next.value)) yield tryDecodeFrame(bytes.subarray(4)) ?? badValue()
}
if (splitter.hasPartialFrame) throw new WireError('truncated')
}
