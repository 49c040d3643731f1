// Frames on TCP: 1 byte for the kind, 3 for the length, then the payload. README.md says what each kind holds.

import { WireError } from '../core/base/bytes.ts'

/** The position is the first byte of the frame. */
const KINDS = ['control', 'bulk', 'gossip', 'hello', 'chosen', 'introduction', 'relay', 'signal'] as const
export type TcpFrameKind = (typeof KINDS)[number]

const HEADER_BYTES = 4

export function frameHeader(kind: TcpFrameKind, length: number): Uint8Array {
  return Uint8Array.of(KINDS.indexOf(kind), length >>> 16, length >>> 8, length)
}

/** Cuts a stream into frames. Each payload is a buffer of its own. */
export class FrameReader {
  /** May change between two frames. */
  bytesMax: number
  readonly #header = new Uint8Array(HEADER_BYTES)
  #payload: Uint8Array | undefined
  #filled = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /** Throws a WireError at an unknown kind or a frame that is too long. The stream is useless after that. */
  *read(chunk: Uint8Array): Generator<readonly [TcpFrameKind, Uint8Array]> {
    for (let at = 0; ; ) {
      const target = this.#payload ?? this.#header
      const part = chunk.subarray(at, at + target.length - this.#filled)
      target.set(part, this.#filled)
      at += part.length
      this.#filled += part.length
      if (this.#filled < target.length) return
      this.#filled = 0
      this.#payload = target === this.#header ? new Uint8Array(this.#length()) : undefined
      if (target !== this.#header) yield [KINDS[this.#header[0] as number] as TcpFrameKind, target]
    }
  }

  #length(): number {
    const word = new DataView(this.#header.buffer).getUint32(0)
    const length = word & 0xff_ffff
    if (word >>> 24 >= KINDS.length || length > this.bytesMax) throw new WireError('bad-value')
    return length
  }
}
