// Splits a byte stream into length-prefixed frames, however the transport has chunked it.

import { KIB, NO_BYTES } from '../units.ts'
import { WireError } from './bytes.ts'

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
  /** Collects the current frame's first bytes, until they reveal its length. */
  readonly #header: Uint8Array
  readonly #readFrameLength: (header: Uint8Array) => number | undefined
  /** Collects the whole frame, including its header, once its length is known. */
  #frame = NO_BYTES
  /** The length of the current frame. It is undefined while the header is incomplete. */
  #frameLength: number | undefined
  /** How many bytes of the current frame have been consumed. */
  #receivedBytes = 0

  /**
   * @param readLength Receives the first bytes of a frame, between 1 and `headerBytesMax` of them.
   * Returns the length of the whole frame including its header, or undefined if it needs more
   * bytes. It should throw if the frame is invalid or too long.
   */
  constructor(headerBytesMax: number, readLength: (header: Uint8Array) => number | undefined) {
    this.#header = new Uint8Array(headerBytesMax)
    this.#readFrameLength = readLength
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
      const length = this.#frameLength ?? this.#readHeader(unread)
      if (length === undefined) {
        return // The chunk ended inside the header, and `#readHeader` has saved its last bytes.
      }

      const part = unread.subarray(0, length - this.#receivedBytes)
      unread = unread.subarray(part.length)
      this.#append(part, length)

      if (this.#receivedBytes < length) {
        return
      }

      const frame = this.#frame
      this.#frame = NO_BYTES
      this.#frameLength = undefined
      this.#receivedBytes = 0
      yield frame
    }
  }

  /**
   * Tries to read the frame's length from the saved header bytes followed by `unread`. On success,
   * it allocates the frame and leaves all of `unread` for the caller to append. If more bytes are
   * needed, it saves `unread` and returns undefined.
   */
  #readHeader(unread: Uint8Array): number | undefined {
    const part = unread.subarray(0, this.#header.length - this.#receivedBytes)
    this.#header.set(part, this.#receivedBytes)

    const headerBytes = this.#receivedBytes + part.length
    this.#frameLength = this.#readFrameLength(this.#header.subarray(0, headerBytes))

    if (this.#frameLength !== undefined) {
      // The frame begins with the header bytes that were saved from earlier chunks.
      this.#frame = new Uint8Array(Math.min(this.#frameLength, PREALLOCATED_BYTES_MAX))
      this.#frame.set(this.#header.subarray(0, this.#receivedBytes))
    } else if (headerBytes === this.#header.length) {
      // Even the longest possible header does not tell us the length.
      throw new WireError('bad-value')
    } else {
      this.#receivedBytes = headerBytes
    }

    return this.#frameLength
  }

  #append(part: Uint8Array, length: number): void {
    const needed = this.#receivedBytes + part.length
    if (needed > this.#frame.length) {
      // Growing fourfold keeps the number of copies small.
      const larger = new Uint8Array(Math.min(length, 4 * needed))
      larger.set(this.#frame)
      this.#frame = larger
    }

    this.#frame.set(part, this.#receivedBytes)
    this.#receivedBytes = needed
  }
}
