// The outgoing direction of a byte stream (stream.ts), as a WritableStream. A write waits for the
// bandwidth limit, if there is one, and then for space in the stream's queue of unsent bytes.

import { STREAM_PENDING_BYTES_MAX } from '../../../protocol/core/streams/limits.ts'

/**
 * Maximum number of written bytes that the WritableStream holds. That is two messages, so
 * the second is ready as soon as the first has been sent.
 */
const WRITE_AHEAD_BYTES = 128 * 1024

type State =
  | { readonly kind: 'open' }
  /** The peer has confirmed all data, or the application has aborted. */
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: unknown }

/** Carries the bytes to the peer. */
interface Sink {
  /** Resolves to the number of bytes that may be written now. Undefined if there is no limit. */
  waitForBandwidth(byteCount: number): Promise<number> | undefined
  /** Queues the bytes without copying them. */
  write(bytes: Uint8Array): void
  /** True while more than `STREAM_PENDING_BYTES_MAX` are queued. `onDrained` is called after it. */
  isFull(): boolean
  /** Sends the end of the data. `onAcknowledged` is called when the peer has everything. */
  end(): void
  reset(reason: unknown): void
  /** Applies the stream's timeout, if it has one. `problem` begins the error's message. */
  limitWait(waiting: Promise<void>, problem: string): Promise<void>
}

export class SendingHalf {
  readonly writable: WritableStream<Uint8Array>
  readonly #sink: Sink
  #controller!: WritableStreamDefaultController
  #state: State = { kind: 'open' }
  #copiesWrites = true
  /**
   * A write that is waiting for space in the queue, or a close that is waiting for confirmation.
   */
  #waiting: PromiseWithResolvers<void> | undefined

  constructor(sink: Sink) {
    this.#sink = sink
    this.writable = new WritableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#controller = controller
        },
        write: (chunk) => this.#write(chunk),
        close: () => this.#close(),
        abort: (reason) => this.#abort(reason),
      },
      { highWaterMark: WRITE_AHEAD_BYTES, size: (chunk?: Uint8Array) => chunk?.byteLength ?? 0 },
    )
  }

  get isOpen(): boolean {
    return this.#state.kind === 'open'
  }

  /** Call this only if the writer never changes an array that it has written. */
  stopCopyingWrites(): void {
    this.#copiesWrites = false
  }

  /** The queue has space again. */
  onDrained(): void {
    this.#waiting?.resolve()
    this.#waiting = undefined
  }

  /** The peer has confirmed all of our data, and its end. */
  onAcknowledged(): void {
    if (this.isOpen) {
      this.#state = { kind: 'done' }
      this.onDrained()
    }
  }

  fail(error: unknown): void {
    if (this.isOpen) {
      this.#state = { kind: 'failed', error }
      this.#waiting?.reject(error)
      this.#waiting = undefined
      this.#controller.error(error)
    }
  }

  #write(chunk: unknown): Promise<void> | undefined {
    const bytes = toBytes(chunk)
    if (bytes === undefined) {
      // Throwing errors the WritableStream without calling `abort`, so we tell the peer ourselves.
      const error = new TypeError(
        'a stream takes bytes: a Uint8Array, another view, or an ArrayBuffer',
      )
      this.#abort(error)
      throw error
    }

    const grant = bytes.length === 0 ? undefined : this.#sink.waitForBandwidth(bytes.length)
    return grant === undefined ? this.#writeNow(bytes) : this.#writeInPortions(bytes, grant)
  }

  /** Writes the bytes in the portions that the bandwidth limit grants. */
  async #writeInPortions(bytes: Uint8Array, firstGrant: Promise<number>): Promise<void> {
    let grant: Promise<number> | undefined = firstGrant
    let offset = 0

    while (offset < bytes.length) {
      const grantedBytes: number = (await grant) ?? bytes.length
      if (this.#state.kind === 'failed') {
        throw this.#state.error
      }

      const portion = bytes.subarray(offset, offset + grantedBytes)
      await this.#writeNow(portion)
      offset += portion.length

      if (offset < bytes.length) {
        grant = this.#sink.waitForBandwidth(bytes.length - offset)
      }
    }
  }

  /** Returns a promise only if the writer has to wait. */
  #writeNow(bytes: Uint8Array): Promise<void> | undefined {
    if (this.#copiesWrites) {
      this.#writeWithCopiedTail(bytes)
    } else {
      this.#sink.write(bytes)
    }

    const mustWait = this.isOpen && this.#sink.isFull()
    return mustWait ? this.#waitForPeer('the peer took no more data') : undefined
  }

  /**
   * The application may reuse its array once its write has resolved. By then, at most
   * `STREAM_PENDING_BYTES_MAX` are still queued, so only that many bytes at the end need a copy.
   */
  #writeWithCopiedTail(bytes: Uint8Array): void {
    const tailStart = Math.max(0, bytes.length - STREAM_PENDING_BYTES_MAX)
    if (tailStart > 0) {
      this.#sink.write(bytes.subarray(0, tailStart))
    }

    this.#sink.write(bytes.slice(tailStart))
  }

  #close(): Promise<void> | undefined {
    if (!this.isOpen) {
      return undefined
    }

    const acknowledged = this.#waitForPeer('the peer did not take the rest of the data')
    this.#sink.end()
    return acknowledged
  }

  #waitForPeer(problem: string): Promise<void> {
    this.#waiting = Promise.withResolvers()
    return this.#sink.limitWait(this.#waiting.promise, problem)
  }

  #abort(reason: unknown): void {
    this.#state = { kind: 'done' }
    this.#waiting = undefined
    this.#sink.reset(reason)
  }
}

/**
 * Returns a plain Uint8Array, because `slice` of Node's Buffer does not copy. Returns undefined if
 * the chunk does not consist of bytes.
 */
function toBytes(chunk: unknown): Uint8Array | undefined {
  if (chunk instanceof ArrayBuffer) {
    return new Uint8Array(chunk)
  }

  if (ArrayBuffer.isView(chunk)) {
    return new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength)
  }

  return undefined
}
