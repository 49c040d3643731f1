// The frames of the block exchange, with which one peer downloads content from another in blocks
// that are named by their hash. One peer sends requests on a stream, and the other responds to them
// in the same order. The numbers below are sizes in bytes.
//
//   want     1 kind (1) ‖ 1 hash code ‖ 32 digest
//   block    1 kind (2) ‖ 4 length ‖ bytes
//   missing  1 kind (3)
//
// Anything else is a protocol error and ends the exchange with this peer.

import { badValue } from '../../core/base/formats/basic-codecs.ts'
import { Reader, WireError, Writer } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import { FrameSplitter } from '../../core/base/formats/frame-splitter.ts'
import { MIB } from '../../core/base/units.ts'
import { KEY_BYTES } from '../key-space.ts'
import { BLAKE3, type HashCode, SHA2_256 } from '../types.ts'

/**
 * Maximum size of a block, which matches the largest chunk size in common use. No more blocks are
 * requested from a peer that sends a larger one.
 */
export const BLOCK_BYTES_MAX = MIB

const KIND = { want: 1, block: 2, missing: 3 } as const
const WANT_BYTES = 2 + KEY_BYTES
export const BLOCK_HEAD_BYTES = 5

/**
 * Identifies a block by its hash. Unlike a CID, it has no codec, because the codec does not affect
 * the block's bytes.
 */
export interface BlockName {
  readonly code: HashCode
  readonly digest: Uint8Array
}

export function isHashCode(code: number): code is HashCode {
  return code === SHA2_256 || code === BLAKE3
}

/** Returns the block's name as a string that can be used as a map key. */
export function blockId({ code, digest }: BlockName): string {
  return `${code.toString(16)}${toBase64url(digest)}`
}

export function encodeWant({ code, digest }: BlockName): Uint8Array<ArrayBuffer> {
  return new Writer(WANT_BYTES).u8(KIND.want).u8(code).bytes(digest).done()
}

/** Encodes the kind and length of a `block` frame. The block's bytes are written separately. */
export function encodeBlockHead(length: number): Uint8Array<ArrayBuffer> {
  return new Writer(BLOCK_HEAD_BYTES).u8(KIND.block).u32(length).done()
}

export function encodeMissing(): Uint8Array<ArrayBuffer> {
  return Uint8Array.of(KIND.missing)
}

export type BlockAnswer =
  { readonly kind: 'block'; readonly bytes: Uint8Array } | { readonly kind: 'missing' }
type FrameProblem = 'malformed' | 'too-large'

export function isFrameProblem(result: readonly unknown[] | FrameProblem): result is FrameProblem {
  return typeof result === 'string'
}

/**
 * Returns a function that takes the next chunk of a stream and returns the frames that the chunk
 * completes. Once that function has returned a `FrameProblem`, it must not be called again.
 */
function createFrameReader<Frame>(
  readLength: (header: Uint8Array) => number | undefined,
  decode: (frame: Uint8Array) => Frame,
) {
  const splitter = new FrameSplitter(BLOCK_HEAD_BYTES, readLength)
  return (chunk: Uint8Array): readonly Frame[] | FrameProblem => {
    try {
      return Array.from(splitter.push(chunk), decode)
    } catch (error) {
      if (error instanceof RangeError) {
        return 'too-large'
      }

      if (error instanceof WireError) {
        return 'malformed'
      }

      throw error
    }
  }
}

export function createWantReader() {
  return createFrameReader<BlockName>(wantLength, (frame) => ({
    code: frame[1] as HashCode,
    digest: frame.subarray(2),
  }))
}

/** Returns the length of the frame, or undefined if more of its header is needed. */
function wantLength([kind, code]: Uint8Array): number | undefined {
  const hasUnknownHash = code !== undefined && !isHashCode(code)
  if (kind !== KIND.want || hasUnknownHash) {
    badValue()
  }

  return code === undefined ? undefined : WANT_BYTES
}

export function createAnswerReader() {
  return createFrameReader<BlockAnswer>(answerLength, (frame) => {
    if (frame[0] === KIND.missing) {
      return { kind: 'missing' }
    }

    return { kind: 'block', bytes: frame.subarray(BLOCK_HEAD_BYTES) }
  })
}

/** Like `wantLength`. Throws before a block that is too large has been buffered. */
function answerLength(header: Uint8Array): number | undefined {
  if (header[0] === KIND.missing) {
    return 1
  }

  if (header[0] !== KIND.block) {
    badValue()
  }

  if (header.length < BLOCK_HEAD_BYTES) {
    return undefined
  }

  const length = new Reader(header.subarray(1)).u32()
  if (length > BLOCK_BYTES_MAX) {
    throw new RangeError(`a block of ${length} bytes is too large`)
  }

  return BLOCK_HEAD_BYTES + length
}
