// Framing on TCP connections: one byte for the kind, three for the length, and then the payload.
// README.md describes each kind.

import { WireError } from '../../core/base/formats/bytes.ts'
import { FrameSplitter } from '../../core/base/formats/frame-splitter.ts'

/** A kind's index in this list is the first byte of its frames. */
const KINDS = ['control', 'bulk', 'datagram', 'hello', 'chosen', 'introduction'] as const
export type TcpFrameKind = (typeof KINDS)[number]

interface TcpFrame {
  readonly kind: TcpFrameKind
  readonly payload: Uint8Array
}

const HEADER_BYTES = 4

export function frameHeader(kind: TcpFrameKind, length: number): Uint8Array {
  const lengthBytes = [(length >>> 16) & 0xff, (length >>> 8) & 0xff, length & 0xff]
  return Uint8Array.of(KINDS.indexOf(kind), ...lengthBytes)
}

/** Reads the header at the start of the bytes. Throws a WireError if the kind is unknown. */
function readHeader(bytes: Uint8Array): { kind: TcpFrameKind; length: number } {
  const [kindIndex = 0, high = 0, middle = 0, low = 0] = bytes
  const kind = KINDS[kindIndex]
  if (kind === undefined) {
    throw new WireError('bad-value')
  }

  return { kind, length: (high << 16) | (middle << 8) | low }
}

/** Splits a byte stream into frames. No two frames share a buffer, so callers may keep them. */
export class FrameReader {
  #bytesMax: number
  readonly #splitter = new FrameSplitter(HEADER_BYTES, (header) => this.#frameLength(header))

  /** `bytesMax` is the largest payload to accept. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** The new limit applies from the next frame on, even if that is in the current chunk. */
  raiseLimit(bytesMax: number): void {
    this.#bytesMax = bytesMax
  }

  /**
   * Yields the frames that the chunk completes. Throws a WireError for an unknown kind or an
   * oversized frame, after which the stream cannot be used.
   */
  *read(chunk: Uint8Array): Generator<TcpFrame> {
    for (const frame of this.#splitter.push(chunk)) {
      const { kind } = readHeader(frame)
      yield { kind, payload: frame.subarray(HEADER_BYTES) }
    }
  }

  /** Returns the size of the whole frame, or undefined while its header is incomplete. */
  #frameLength(header: Uint8Array): number | undefined {
    if (header.length < HEADER_BYTES) {
      return undefined
    }

    const { length } = readHeader(header)
    if (length > this.#bytesMax) {
      throw new WireError('bad-value')
    }

    return HEADER_BYTES + length
  }
}
