// Frames on a stream of the core. Each frame follows its length in four bytes.

import { encodeFrame, type Frame, tryDecodeFrame } from '../../protocol/compute/frames.ts'
import { FRAME_BYTES_MAX } from '../../protocol/compute/limits.ts'
import { WireError, Writer } from '../../protocol/core/base/bytes.ts'

const NO_DATA = new Uint8Array()

/** Resolves when the stream has taken the frame. `data` is the last field, so it needs no copy. */
export async function writeFrame(
  writer: WritableStreamDefaultWriter<Uint8Array>,
  frame: Frame,
): Promise<void> {
  const data = 'data' in frame ? frame.data : NO_DATA
  const head = encodeFrame({ ...frame, data: NO_DATA } as Frame)
  const first = new Writer().u32(head.length + data.length).bytes(head)
  if (data.length < 1_024) await writer.write(first.bytes(data).done())
  else await Promise.all([writer.write(first.done()), writer.write(data)])
}

/** Yields frames until the stream ends. Throws if the stream fails, or a frame is invalid. `onProgress` reports pieces of large frames. */
export async function* readFrames(
  readable: ReadableStream<Uint8Array>,
  onProgress = () => {},
): AsyncGenerator<Frame, void> {
  const reader = readable.getReader()
  let rest: Uint8Array = NO_DATA
  /** Takes memory only for bytes that have come, whatever length the peer has announced. */
  const read = async (length: number) => {
    const chunks: Uint8Array[] = []
    for (let missing = length; missing > 0; ) {
      if (rest.length === 0) {
        const { done, value } = await reader.read()
        if (done) return undefined
        rest = value
        if (chunks.length > 0) onProgress()
      }
      const chunk = rest.subarray(0, missing)
      chunks.push(chunk)
      rest = rest.subarray(chunk.length)
      missing -= chunk.length
    }
    return chunks.reduce((all, chunk) => all.bytes(chunk), new Writer(length)).done()
  }
  for (let head = await read(4); head !== undefined; head = await read(4)) {
    const length = new DataView(head.buffer).getUint32(0)
    const frame = length <= FRAME_BYTES_MAX && tryDecodeFrame((await read(length)) ?? NO_DATA)
    if (!frame) throw new WireError('bad-value')
    yield frame
  }
}
