// Holds the bytes that a stream has received and the application has not read yet. Small pieces
// share a buffer, so that a stream of single bytes does not allocate thousands of buffers.

import { Queue } from '../../../protocol/core/base/containers/queue.ts'

/** Pieces up to this size are copied into a buffer of `SHARED_BUFFER_BYTES`. */
const SMALL_PIECE_BYTES_MAX = 1_024
const SHARED_BUFFER_BYTES = 4_096

export class ByteQueue {
  readonly #pieces = new Queue<Uint8Array<ArrayBuffer>>()
  /** The buffer that small pieces are currently appended to, and the number of bytes used. */
  #shared: { readonly buffer: Uint8Array<ArrayBuffer>; length: number } | undefined

  get isEmpty(): boolean {
    return this.#pieces.length === 0 && this.#shared === undefined
  }

  push(bytes: Uint8Array<ArrayBuffer>): void {
    if (bytes.length > SMALL_PIECE_BYTES_MAX) {
      this.#flushShared()
      this.#pieces.push(bytes)
      return
    }

    if (this.#shared !== undefined && this.#shared.length + bytes.length > SHARED_BUFFER_BYTES) {
      this.#flushShared()
    }

    this.#shared ??= { buffer: new Uint8Array(SHARED_BUFFER_BYTES), length: 0 }
    this.#shared.buffer.set(bytes, this.#shared.length)
    this.#shared.length += bytes.length
  }

  shift(): Uint8Array<ArrayBuffer> | undefined {
    if (this.#pieces.length === 0) {
      this.#flushShared()
    }

    return this.#pieces.shift()
  }

  clear(): void {
    this.#pieces.clear()
    this.#shared = undefined
  }

  /** Moves the contents of the shared buffer to the end of the queue. */
  #flushShared(): void {
    if (this.#shared === undefined) {
      return
    }

    this.#pieces.push(this.#shared.buffer.slice(0, this.#shared.length))
    this.#shared = undefined
  }
}
