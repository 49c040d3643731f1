// A message of a socket contains one frame, or a batch of them. Batches save money, because the platform charges by the message.

import { unlessMalformed } from '../base/codec.ts'
import { Reader, WireError, Writer } from '../base/bytes.ts'
import { FRAME } from './frame-registry.ts'

/**
 * Bytes of a message: one less than 64 KiB, so that the length of a frame in a batch fits into 16 bits. A message costs the object about 50
 * µs whatever its length, so it should not be small. It must not be so large that one member blocks the object. Above: refused as
 * `too-large`, and dropped.
 */
export const MESSAGE_BYTES_MAX = 65_535

/** Frames in one batch. A busy sender makes 64 small frames in 5 ms. Above: the batch is malformed. */
export const BATCH_FRAMES_MAX = 64

const LENGTH_BYTES = 2

/** Returns the frames of a message, as views of it. Throws a WireError if a batch is empty, nested or too long. */
export function framesOf(message: Uint8Array): readonly Uint8Array[] {
  if (message[0] !== FRAME.batch) {
    if (message.length === 0) throw new WireError('empty')
    return [message]
  }
  const from = new Reader(message.subarray(1))
  const frames: Uint8Array[] = []
  while (from.remaining > 0) {
    const frame = from.bytes(from.u16())
    if (frame.length === 0) throw new WireError('empty')
    if (frame[0] === FRAME.batch || frames.length === BATCH_FRAMES_MAX) throw new WireError('bad-value')
    frames.push(frame)
  }
  if (frames.length === 0) throw new WireError('empty')
  return frames
}

export function tryFramesOf(message: Uint8Array): readonly Uint8Array[] | undefined {
  return unlessMalformed(() => framesOf(message))
}

/** The bytes of a frame, which need not be joined yet. */
export type Pieces = readonly Uint8Array[]
type Frame = Uint8Array | Pieces

/** Packs the frames, in order, into as few messages as possible. A frame that is alone in its message is not copied. */
export function messagesOf(frames: readonly Uint8Array[]): Uint8Array[] {
  const messages: Uint8Array[] = []
  for (let from = 0; from < frames.length; ) {
    const { to, bytes } = fitting(frames, from, MESSAGE_BYTES_MAX)
    const isAlone = to - from === 1
    messages.push(isAlone ? (frames[from] as Uint8Array) : join(frames, from, to, new Uint8Array(bytes)))
    from = to
  }
  return messages
}

/**
 * Packs the first frames into one message: as many as fit into `bytesMax`, and at least one. `allocate` returns the memory for the message.
 */
export function packMessage(
  frames: readonly Pieces[],
  bytesMax: number,
  allocate: (bytes: number) => Uint8Array<ArrayBuffer>,
): { readonly message: Uint8Array; readonly count: number } {
  const { to, bytes } = fitting(frames, 0, bytesMax)
  return { message: join(frames, 0, to, allocate(bytes)), count: to }
}

/** Returns where a message ends that begins with the frame at `from`, and its length. */
function fitting(frames: readonly Frame[], from: number, bytesMax: number) {
  let to = from
  let bytes = 1
  while (to < frames.length && to - from < BATCH_FRAMES_MAX) {
    const more = LENGTH_BYTES + lengthOf(frames[to] as Frame)
    if (to > from && bytes + more > bytesMax) break
    bytes += more
    to++
  }
  return { to, bytes }
}

function join(frames: readonly Frame[], from: number, to: number, room: Uint8Array<ArrayBuffer>): Uint8Array {
  const writer = new Writer(room)
  const isBatch = to - from > 1
  if (isBatch) writer.u8(FRAME.batch)
  for (let i = from; i < to; i++) {
    const frame = frames[i] as Frame
    if (isBatch) writer.u16(lengthOf(frame))
    if (frame instanceof Uint8Array) writer.bytes(frame)
    else for (const piece of frame) writer.bytes(piece)
  }
  return writer.done()
}

function lengthOf(frame: Frame): number {
  if (frame instanceof Uint8Array) return frame.length
  return frame.reduce((sum, { length }) => sum + length, 0)
}
