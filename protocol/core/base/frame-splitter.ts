// Splits a byte stream into length-prefixed frames, however the transport has chunked it.

import { WireError } from './bytes.ts'
import { KIB, NO_BYTES } from './units.ts'

/**
 * Frames up to this size are allocated in full. Larger frames grow as their bytes arrive, so a
 * forged length wastes little memory.
 */
const PREALLOCATED_BYTES_MAX = 64 * KIB

/**
 * @example
 * // Each frame begins with the length of its payload in two bytes.
 * const splitter = new FrameSplitter(2, (header) =>
 *   header.length < 2 ? undefined : 2 + new Reader(header).u16(),
 * )
 * for (const frame of splitter.push(chunk)) onPayload(frame.subarray(2))
 */
export class FrameSplitter {
  readonly #header: Uint8Array
  readonly #readFrameLength: (header: Uint8Array) => number | undefined
  #frame = NO_BYTES
  /** The length of the current frame. It is undefined while the header is incomplete. */
  #currentLength: number | undefined
  /** How many bytes of the current frame have been consumed. */
  #receivedBytes = 0

  /**
   * @param frameLength Receives the first bytes of a frame, between 1 and `headerBytesMax` of them.
   * Returns the length of the whole frame including its header, or undefined if it needs more
   * bytes. It should throw if the frame is invalid or too long.
   */
  constructor(headerBytesMax: number, frameLength: (header: Uint8Array) => number | undefined) {
    this.#header = new Uint8Array(headerBytesMax)
    this.#readFrameLength = frameLength
  }

  /** True while a frame has begun but is not complete. */
  get hasPartialFrame(): boolean {
    return this.#receivedBytes > 0
  }

  /**
   * Yields each frame that the chunk completes, including its header. Each frame has its own
   * buffer. After an error, discard the splitter.
   */
  *push(chunk: Uint8Array): Generator<Uint8Array<ArrayBuffer>, void> {
    let unread = chunk

    while (unread.length > 0) {
      const length = this.#currentLength ?? this.#readHeader(unread)
      if (length === undefined) {
        return
      }

      const part = unread.subarray(0, length - this.#receivedBytes)
      unread = unread.subarray(part.length)
      this.#append(part, length)

      if (this.#receivedBytes < length) {
        return
      }

      const frame = this.#frame
      this.#frame = NO_BYTES
      this.#currentLength = undefined
      this.#receivedBytes = 0
      yield frame
    }
  }

  /**
   * Returns the frame's length once enough of the header has arrived. Until then, the bytes are
   * consumed and buffered as a partial header.
   */
  #readHeader(unread: Uint8Array): number | undefined {
    const part = unread.subarray(0, this.#header.length - this.#receivedBytes)
    this.#header.set(part, this.#receivedBytes)

    const headerBytes = this.#receivedBytes + part.length
    this.#currentLength = this.#readFrameLength(this.#header.subarray(0, headerBytes))

    if (this.#currentLength !== undefined) {
      // Copy only the header bytes of earlier chunks. `push` appends those of the current one.
      this.#frame = new Uint8Array(Math.min(this.#currentLength, PREALLOCATED_BYTES_MAX))
      this.#frame.set(this.#header.subarray(0, this.#receivedBytes))
    } else if (headerBytes === this.#header.length) {
      // Even the longest possible header does not tell us the length.
      throw new WireError('bad-value')
    } else {
      this.#receivedBytes = headerBytes
    }

    return this.#currentLength
  }

  #append(part: Uint8Array, length: number): void {
    const needed = this.#receivedBytes + part.length
    if (needed > this.#frame.length) {
      const larger = new Uint8Array(Math.min(length, 4 * needed))
      larger.set(this.#frame)
      this.#frame = larger
    }

    this.#frame.set(part, this.#receivedBytes)
    this.#receivedBytes = needed
  }
}
