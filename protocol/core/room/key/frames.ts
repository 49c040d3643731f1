// The format of every frame that a member sends to a whole room, with sizes in bytes:
//
//   kind (1) ‖ key id (16) ‖ priority (1) ‖ counter (6) ‖ position seen (6 + 4) ‖ nonce (12)
//     ‖ body ‖ signature (64)
//
// The body is normally a message that has been padded (here) and then encrypted with the room's key
// (crypto/frame-cipher.ts). The exception is an `epoch` frame, which announces new keys. Its header
// has the id of the new key for messages, and its body is the id of the new key for presence.

import * as t from '../../base/codec.ts'
import { SIZES } from '../../crypto/suite.ts'
import { EPOCH_RECORD_KIND } from '../epoch-record.ts'
import { ID_BYTES } from './crypto/schedule.ts'
import { ROOM_PLAINTEXT_BYTES_MAX } from './types.ts'

/** The codec for the id of a key, and for the hash that identifies a member. */
export const ID = t.base64url(ID_BYTES)

/**
 * The key id of a *loss notice*: a frame that nobody can open, with which a sender tells the
 * members that they may have missed a message. It is the encoding of 16 zero bytes.
 */
export const NO_KEY = 'AAAAAAAAAAAAAAAAAAAAAA'

export const HEADER = t.record({
  kind: t.code({ reliable: 0xb5, unreliable: 0xb6, presence: 0xb7, epoch: EPOCH_RECORD_KIND }),
  keyId: ID,
  /**
   * Each message priority has its own order, in which `counter` numbers the frames.
   */
  priorityIndex: t.u8,
  counter: t.u48,
  /**
   * The last join or `epoch` frame that the sender had read in the room's log, which is the edge's
   * numbered record of the room. It tells a receiver whether the sender knew that it had joined.
   * `log` is the id of that log, which changes when the edge restarts.
   */
  seen: t.record({ log: t.u48, index: t.u32 }),
  nonce: t.bytes(SIZES.nonce),
})
const HEADER_BYTES = 46

export type FrameHeader = t.Infer<typeof HEADER>

/** A frame whose signature has not been checked. The byte fields are views of the input. */
export interface SignedFrame {
  readonly header: FrameHeader
  readonly headerBytes: Uint8Array
  readonly body: Uint8Array
  readonly signature: Uint8Array
}

/** Splits a frame into its parts. Returns undefined if it is malformed. */
export function readFrame(bytes: Uint8Array): SignedFrame | undefined {
  // The shortest body is an authentication tag or a key id, both of which have 16 bytes.
  const signatureOffset = bytes.length - SIZES.compactSignature
  if (signatureOffset < HEADER_BYTES + SIZES.tag) {
    return undefined
  }

  const headerBytes = bytes.subarray(0, HEADER_BYTES)
  const header = t.tryDecode(HEADER, headerBytes)
  if (header === undefined) {
    return undefined
  }

  const body = bytes.subarray(HEADER_BYTES, signatureOffset)
  if (header.kind === 'epoch' && body.length !== ID_BYTES) {
    return undefined
  }

  return { header, headerBytes, body, signature: bytes.subarray(signatureOffset) }
}

const LENGTH_BYTES = 2
const PADDED_BYTES_MIN = 64
const PADDED_BYTES_MAX = ROOM_PLAINTEXT_BYTES_MAX + LENGTH_BYTES

/** A padded message consists of its length, its bytes, and zeros up to this size. */
function paddedSize(length: number): number {
  const powerOfTwo = 2 ** Math.ceil(Math.log2(length + LENGTH_BYTES))
  return Math.min(Math.max(powerOfTwo, PADDED_BYTES_MIN), PADDED_BYTES_MAX)
}

/** Pads a message to a power of two, because its exact length would reveal a lot about it. */
export function pad(plaintext: Uint8Array): Uint8Array {
  const padded = new Uint8Array(paddedSize(plaintext.length))
  new DataView(padded.buffer).setUint16(0, plaintext.length)
  padded.set(plaintext, LENGTH_BYTES)

  return padded
}

/** Returns undefined unless the input is padded exactly as `pad` would pad it. */
export function unpad(padded: Uint8Array): Uint8Array | undefined {
  if (padded.length < PADDED_BYTES_MIN) {
    return undefined
  }

  const length = new DataView(padded.buffer, padded.byteOffset).getUint16(0)
  const end = LENGTH_BYTES + length
  if (end > padded.length || paddedSize(length) !== padded.length) {
    return undefined
  }

  const hasOnlyZeros = padded.subarray(end).every((byte) => byte === 0)
  return hasOnlyZeros ? padded.slice(LENGTH_BYTES, end) : undefined
}
