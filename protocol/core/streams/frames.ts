// Defines the frames with which two peers run byte streams over a link. They travel on the link's
// *streams lane*, which is reliable and ordered. Many frames share one message, so unlike the
// frames on a socket, each stream frame encodes its own length. This code is loaded only when
// streams are used.
//
// Each side has a random *instance number*, which changes when it restarts and loses its streams.

import type { Writer } from '../base/bytes.ts'
import * as t from '../base/codec.ts'

/**
 * The type numbers and layouts. These numbers are distinct from those of all other frames.
 * Each layout lists its fields with their sizes in bytes. README.md has an example of each frame.
 */
export const STREAM_FRAME = {
  /** 4 stream + 1 length + label */
  open: 0x50,
  /** 4 stream + 2 length + bytes */
  data: 0x51,
  /** 4 stream. The sender has finished writing */
  end: 0x52,
  /** 4 stream + 4 code. The sender aborts its writing side */
  reset: 0x53,
  /** 4 stream + 4 code. The sender has stopped reading the stream */
  stop: 0x54,
  /** 4 stream + 1 reason. The stream is not accepted */
  refuse: 0x55,
  /** 4 stream + 4 bytes. The peer may send this number of additional bytes */
  window: 0x56,
  /**
   * 4 receiver's instance + 4 limit for the sender's streams + 4 limit for the receiver's. All
   * streams with numbers below these limits have ended
   */
  over: 0x57,
  /** 4 stream. The receiver will pass the stream to its application */
  accept: 0x58,
  /** 4 stream. The sender has received all of the peer's data, including its `end` */
  confirm: 0x59,
} as const

export const STREAM_REFUSAL = {
  unwanted: 1, // the peer has no listener for streams
  'too-many': 2, // too many streams are open
  'not-allowed': 3, // the peer that opened the stream lacks the right to send
  'not-a-member': 4, // the peer is not in the room, or does not know the opener as a member
  'too-many-waiting': 5, // too many streams are waiting for the first listener
  malformed: 6, // the header of the stream cannot be read
} as const

export type StreamRefusal = keyof typeof STREAM_REFUSAL

const stream = t.u32
const FRAME = t.union(
  {
    open: { stream, label: t.sized(t.text, t.u8) },
    data: { stream, bytes: t.sized(t.rest) },
    end: { stream },
    reset: { stream, code: t.u32 },
    stop: { stream, code: t.u32 },
    refuse: { stream, reason: t.code(STREAM_REFUSAL) },
    window: { stream, moreBytes: t.u32 },
    /** The sender has abandoned its own streams below `mineBelow`, and ours below `yoursBelow`. */
    over: { instance: t.u32, mineBelow: t.u32, yoursBelow: t.u32 },
    accept: { stream },
    confirm: { stream },
  },
  { numbers: STREAM_FRAME },
)

/**
 * `from` and `to` are the instance numbers of the sender and the receiver (see machine.ts). `to` is
 * 0 until the sender has learned the receiver's number.
 */
const MESSAGE = t.record({ from: t.u32, to: t.u32, frames: t.list(FRAME) })

export type StreamFrame = t.Infer<typeof FRAME>
export type StreamsMessage = t.Infer<typeof MESSAGE>

export const DATA_HEADER_BYTES = 7
export const END_BYTES = 5

export function writeStreamsHeader(from: number, to: number, writer: Writer): void {
  writer.u32(from).u32(to)
}

/** Writes only the header. The data follows separately. */
export function writeDataHeader(stream: number, length: number, writer: Writer): void {
  writer.u8(STREAM_FRAME.data).u32(stream).u16(length)
}

export function writeStreamFrame(frame: StreamFrame, to: Writer): void {
  FRAME.write(frame, to)
}

/** Data is returned as views of the message. Throws a WireError if the message is malformed. */
export function decodeStreams(message: Uint8Array): StreamsMessage {
  return t.decode(MESSAGE, message)
}
