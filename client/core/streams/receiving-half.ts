// The incoming direction of a byte stream (stream.ts), as a ReadableStream. It holds the bytes that
// have arrived until the application reads them.

import { ByteQueue } from './byte-queue.ts'

type Bytes = Uint8Array<ArrayBuffer>

type State =
  /** The peer may send more. */
  | { readonly kind: 'open' }
  /** We have all data, but some of it is unread. */
  | { readonly kind: 'arrived' }
  /** The application has read everything, or has cancelled. */
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: unknown }

interface ReaderEvents {
  /** The application has taken this many bytes, so the peer may send more. */
  onRead(byteCount: number): void
  onCancel(reason: unknown): void
}

export class ReceivingHalf {
  readonly readable: ReadableStream<Bytes>
  readonly #events: ReaderEvents
  readonly #unread = new ByteQueue()
  #controller!: ReadableStreamDefaultController<Bytes>
  #state: State = { kind: 'open' }
  #isReaderWaiting = false

  constructor(events: ReaderEvents) {
    this.#events = events
    this.readable = new ReadableStream<Bytes>(
      {
        start: (controller) => {
          this.#controller = controller
        },
        pull: () => this.#pull(),
        cancel: (reason) => this.#cancel(reason),
      },
      // Do not read ahead, because the peer may send more only as the application reads.
      { highWaterMark: 0 },
    )
  }

  get isOpen(): boolean {
    return this.#state.kind === 'open'
  }

  /** Undefined unless this direction has failed. */
  get error(): unknown {
    return this.#state.kind === 'failed' ? this.#state.error : undefined
  }

  onData(bytes: Bytes): void {
    if (!this.isOpen) {
      return
    }

    if (this.#isReaderWaiting) {
      this.#passToReader(bytes)
    } else {
      this.#unread.push(bytes)
    }
  }

  /** The peer has finished writing. The readable closes once everything has been read. */
  onEnded(): void {
    if (this.isOpen) {
      this.#state = { kind: 'arrived' }
      this.#closeIfRead()
    }
  }

  /** Does nothing if all data has already arrived, because we have acknowledged that data. */
  fail(error: unknown): void {
    if (this.isOpen) {
      this.discard(error)
    }
  }

  /** Like `fail`, but drops the unread data even if all of it has arrived. */
  discard(error: unknown): void {
    if (this.isOpen || this.#state.kind === 'arrived') {
      this.#state = { kind: 'failed', error }
      this.#unread.clear()
      this.#controller.error(error)
    }
  }

  #pull(): void {
    const bytes = this.#unread.shift()
    if (bytes === undefined) {
      this.#isReaderWaiting = true
    } else {
      this.#passToReader(bytes)
    }

    this.#closeIfRead()
  }

  #passToReader(bytes: Bytes): void {
    this.#isReaderWaiting = false
    const { length } = bytes // Read the length first, because the reader may transfer the buffer.
    this.#controller.enqueue(bytes)
    this.#events.onRead(length)
  }

  #closeIfRead(): void {
    if (this.#state.kind === 'arrived' && this.#unread.isEmpty) {
      this.#state = { kind: 'done' }
      this.#controller.close()
    }
  }

  #cancel(reason: unknown): void {
    this.#state = { kind: 'done' }
    this.#unread.clear()
    this.#events.onCancel(reason)
  }
}
