// Defines the frames with which two peers run byte streams over a link. They travel on the link's
// `streams` lane, which is reliable and ordered. Many frames share one message, so unlike the
// frames on a socket, each stream frame encodes its own length. This code is loaded only when
// streams are used.

import type { Writer } from '../base/formats/bytes.ts'
import * as t from '../base/formats/codec.ts'

/** These numbers are distinct from those of all other frames. README.md has an example of each. */
export const STREAM_FRAME = {
  open: 0x50,
  data: 0x51,
  end: 0x52,
  reset: 0x53,
  stop: 0x54,
  refuse: 0x55,
  window: 0x56,
  abandon: 0x57,
  accept: 0x58,
  confirm: 0x59,
  erased: 0x5a,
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

/** A stream's id. */
const stream = t.u32

/** In these comments, the *sender* and the *receiver* are those of the frame. */
const FRAME = t.union(
  {
    /** The sender opens a stream. The label says which part of the receiver it is for. */
    open: { stream, label: t.sized(t.text, t.u8) },
    /** The sender accepts the stream, and will pass it to its application. */
    accept: { stream },
    /** The sender does not accept the stream. */
    refuse: { stream, reason: t.code(STREAM_REFUSAL) },
    data: { stream, bytes: t.sized(t.rest) },
    /** The stream is lost. Any bytes are zeros, which have overwritten those of a `data` frame. */
    erased: { stream, bytes: t.sized(t.rest) },
    /** The receiver may send this many more bytes of data. */
    window: { stream, moreBytes: t.u32 },
    /** The sender has finished writing. */
    end: { stream },
    /** The sender has received all data of the stream, including its `end`. */
    confirm: { stream },
    /** The sender aborts its writing. */
    reset: { stream, code: t.u32 },
    /** The sender has stopped reading. */
    stop: { stream, code: t.u32 },
    /**
     * The sender has given up all streams, because it is closing or its link has lost data. That
     * covers the ids below `senderNextId` among those that the sender opened, and the ids below
     * `receiverNextId` among those that this instance of the receiver opened.
     */
    abandon: { receiverInstance: t.u32, senderNextId: t.u32, receiverNextId: t.u32 },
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

// The encoded sizes, for filling a message. Each frame begins with a type byte and a stream id.
const FRAME_START_BYTES = 1 + 4

/** The two instance numbers. */
export const MESSAGE_HEADER_BYTES = 4 + 4
/** A `data` frame up to and including its length field. */
export const DATA_HEADER_BYTES = FRAME_START_BYTES + 2

/** The largest size of each frame that concerns one stream and carries no data. */
export const FRAME_BYTES_MAX = {
  open: FRAME_START_BYTES + 1 + 255, // The label's length, and the longest label.
  accept: FRAME_START_BYTES,
  refuse: FRAME_START_BYTES + 1,
  window: FRAME_START_BYTES + 4,
  end: FRAME_START_BYTES,
  confirm: FRAME_START_BYTES,
  reset: FRAME_START_BYTES + 4,
  stop: FRAME_START_BYTES + 4,
} as const

// A message is written piece by piece, and not with `MESSAGE`, so that data goes from a stream's
// queue into the message without another copy.

export function writeStreamsHeader(from: number, to: number, writer: Writer): void {
  writer.u32(from).u32(to)
}

/** Begins a `data` frame. The caller then writes `length` bytes. */
export function writeDataHeader(streamId: number, length: number, writer: Writer): void {
  writer.u8(STREAM_FRAME.data).u32(streamId).u16(length)
}

export function writeStreamFrame(frame: StreamFrame, writer: Writer): void {
  FRAME.write(frame, writer)
}

/**
 * Turns the `data` frames of these streams into `erased` frames, in place. The link may have sent
 * the message already, so its length and its other frames must stay as they are.
 */
export function eraseData(message: Uint8Array, streamIds: ReadonlySet<number>): void {
  for (const frame of decodeStreams(message).frames) {
    if (frame.kind === 'data' && streamIds.has(frame.stream)) {
      const frameStart = frame.bytes.byteOffset - message.byteOffset - DATA_HEADER_BYTES
      message[frameStart] = STREAM_FRAME.erased
      frame.bytes.fill(0)
    }
  }
}

/** Data is returned as views of the message. Throws a WireError if the message is malformed. */
export function decodeStreams(message: Uint8Array): StreamsMessage {
  return t.decode(MESSAGE, message)
}
