// The frames of streams. Many share one message of the lane, so each has a length, unlike the
// frames of a socket. This code loads only with streams.

import { nameOf, Reader, utf8, WireError, type Writer } from '../base/bytes.ts'

/**
 * Numbers and layouts. A message of the lane begins with 4 sender's instance + 4 receiver's instance (0: not known). No other frame has
 * these numbers. README.md shows each.
 */
export const STREAM_FRAME = {
  open: 0x50, //          4 stream + 1 length + label
  data: 0x51, //          4 stream + 2 length + bytes
  end: 0x52, //           4 stream. The sender's half is complete
  reset: 0x53, // 4 stream + 4 code. The sender aborts its half
  stop: 0x54, // 4 stream + 4 code. The reader of the half wants no more
  refuse: 0x55, // 4 stream + 1 reason. The stream is not accepted
  window: 0x56, // 4 stream + 4 bytes. This many more bytes may be sent
  over: 0x57, // 4 receiver's instance + 4 + 4: streams with smaller numbers have ended, of the sender and of the receiver
  accept: 0x58, // 4 stream. The receiver will hand the stream to its application
  confirm: 0x59, // 4 stream. The reader of the half has all of it, including its end
} as const

export const STREAM_REFUSAL = {
  unwanted: 1, // the peer has no listener for streams
  'too-many': 2, // too many streams are open
  'not-allowed': 3, // the opener has no right to send
  'not-a-member': 4, // the peer is not in the room, or does not know the opener as a member
  'too-many-waiting': 5, // too many streams wait for the first listener
  malformed: 6, // the header of the stream cannot be read
} as const

export type StreamRefusal = keyof typeof STREAM_REFUSAL

export type StreamFrame =
  | { readonly kind: 'open'; readonly stream: number; readonly label: string }
  | { readonly kind: 'data'; readonly stream: number; readonly bytes: Uint8Array }
  | { readonly kind: 'end' | 'accept' | 'confirm'; readonly stream: number }
  | { readonly kind: 'reset' | 'stop'; readonly stream: number; readonly code: number }
  | { readonly kind: 'refuse'; readonly stream: number; readonly reason: StreamRefusal }
  | { readonly kind: 'window'; readonly stream: number; readonly moreBytes: number }
  | {
      readonly kind: 'over'
      readonly instance: number
      readonly mineBelow: number
      readonly yoursBelow: number
    }

export interface StreamsMessage {
  /** The sender's instance. */
  readonly from: number
  /** The receiver's instance. 0: not known yet. */
  readonly to: number
  readonly frames: readonly StreamFrame[]
}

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
  to.u8(STREAM_FRAME[frame.kind])
  switch (frame.kind) {
    case 'open': {
      const label = utf8(frame.label)
      to.u32(frame.stream).u8(label.length).bytes(label)
      return
    }
    case 'data':
      to.u32(frame.stream).u16(frame.bytes.length).bytes(frame.bytes) // The same layout as in writeDataHeader.
      return
    case 'end':
    case 'accept':
    case 'confirm':
      to.u32(frame.stream)
      return
    case 'reset':
    case 'stop':
      to.u32(frame.stream).u32(frame.code)
      return
    case 'refuse':
      to.u32(frame.stream).u8(STREAM_REFUSAL[frame.reason])
      return
    case 'window':
      to.u32(frame.stream).u32(frame.moreBytes)
      return
    case 'over':
      to.u32(frame.instance).u32(frame.mineBelow).u32(frame.yoursBelow)
      return
  }
}

/** Throws only WireError. Data is returned as views of the message. */
export function decodeStreams(message: Uint8Array): StreamsMessage {
  const from = new Reader(message)
  const header = { from: from.u32(), to: from.u32() }
  const frames: StreamFrame[] = []
  while (from.remaining > 0) frames.push(readFrame(from))
  return { ...header, frames }
}

function readFrame(from: Reader): StreamFrame {
  const type = from.u8()
  const kind = nameOf(STREAM_FRAME, type)
  switch (kind) {
    case undefined:
      throw new WireError('unknown-type')
    case 'open':
      return { kind, stream: from.u32(), label: from.text(from.u8()) }
    case 'data':
      return { kind, stream: from.u32(), bytes: from.bytes(from.u16()) }
    case 'end':
    case 'accept':
    case 'confirm':
      return { kind, stream: from.u32() }
    case 'reset':
    case 'stop':
      return { kind, stream: from.u32(), code: from.u32() }
    case 'refuse': {
      const stream = from.u32()
      const number = from.u8()
      const reason = nameOf(STREAM_REFUSAL, number)
      if (reason === undefined) throw new WireError('bad-value')
      return { kind, stream, reason }
    }
    case 'window':
      return { kind, stream: from.u32(), moreBytes: from.u32() }
    case 'over':
      return { kind, instance: from.u32(), mineBelow: from.u32(), yoursBelow: from.u32() }
  }
}
