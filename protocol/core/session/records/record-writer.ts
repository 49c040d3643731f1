// Encrypts the frames of one channel. Frames that arrive while a record is being encrypted are
// batched into the next *record* (encrypted message), so the cost per frame falls as traffic rises.

import { NO_BYTES } from '../../base/units.ts'
import { type Pieces, packLeadingFrames } from '../../wire/batch.ts'
import type { RecordChannel, RecordLayer } from './record-layer.ts'

/**
 * Record bodies of at least this size are assembled in one reusable buffer. Smaller ones are
 * allocated individually, because most links never need the large buffer.
 */
const REUSED_BUFFER_BYTES_MIN = 16 * 1024

/**
 * The buffer of the last writer that became idle. With a synchronous cipher, a writer is idle after
 * almost every record, and would otherwise allocate a buffer for each.
 */
let spareBuffer: Uint8Array<ArrayBuffer> | undefined

export interface RecordSink {
  /** Receives the records in order. It is not called after `close()`. */
  send(record: Uint8Array): void
  /** Called when the encryption of a record begins, so that an outgoing batch can wait for it. */
  holdBatchFor?(record: Promise<unknown>): void
  /** Called if encrypting or sending has failed. The writer has closed itself by then. */
  onFailure(error: unknown): void
}

export class RecordWriter {
  readonly #layer: RecordLayer
  readonly #channel: RecordChannel
  readonly #bytesMax: number
  readonly #sink: RecordSink
  readonly #nowMs: () => number
  #frames: Pieces[] = []
  /** The reusable buffer for large bodies. It becomes the spare when the writer is idle. */
  #buffer: Uint8Array<ArrayBuffer> | undefined
  #isWriting = false
  #isClosed = false
  #needsEmptyRecord = false

  constructor(
    layer: RecordLayer,
    channel: RecordChannel,
    bytesMax: number,
    sink: RecordSink,
    nowMs: () => number,
  ) {
    this.#layer = layer
    this.#channel = channel
    this.#bytesMax = bytesMax
    this.#sink = sink
    this.#nowMs = nowMs
  }

  push(frame: Pieces): void {
    this.#frames.push(frame)
    this.#scheduleWrite()
  }

  /** Sends a record even if there is no frame. */
  sendEmpty(): void {
    this.#needsEmptyRecord = true
    this.#scheduleWrite()
  }

  close(): void {
    this.#isClosed = true
    this.#frames = []
  }

  #scheduleWrite(): void {
    if (this.#isWriting || this.#isClosed) {
      return
    }

    this.#isWriting = true

    // Wait for one microtask, so that frames pushed in the same turn share the record.
    void Promise.resolve().then(() => this.#writeRecords())
  }

  async #writeRecords(): Promise<void> {
    try {
      while (!this.#isClosed && (this.#frames.length > 0 || this.#needsEmptyRecord)) {
        this.#needsEmptyRecord = false
        const sealing = this.#layer.seal(this.#channel, 'data', this.#takeBody(), this.#nowMs())
        this.#sink.holdBatchFor?.(sealing)

        const record = await sealing
        if (!this.#isClosed) {
          this.#sink.send(record)
        }
      }
    } catch (error) {
      // Closing a path closes its writers, and makes the `seal` in progress reject as expected.
      if (this.#isClosed) {
        return
      }

      // The record is lost, and an ordered channel cannot continue after a gap. The link resends
      // the unacknowledged frames once it has another path or new keys.
      this.close()
      this.#sink.onFailure(error)
    } finally {
      this.#isWriting = false
      this.#releaseBuffer()
    }
  }

  /** Removes as many queued frames as fit into one record, and returns them as its body. */
  #takeBody(): Uint8Array {
    if (this.#frames.length === 0) {
      return NO_BYTES
    }

    const { message, count } = packLeadingFrames(this.#frames, this.#bytesMax, (bytes) =>
      this.#allocate(bytes),
    )
    this.#frames.splice(0, count)
    return message
  }

  /** Returns a buffer of at least this size. A large one is reused for the next record. */
  #allocate(bytes: number): Uint8Array<ArrayBuffer> {
    if (bytes < REUSED_BUFFER_BYTES_MIN || bytes > this.#bytesMax) {
      return new Uint8Array(bytes)
    }

    if (this.#buffer === undefined) {
      this.#buffer =
        spareBuffer?.length === this.#bytesMax ? spareBuffer : new Uint8Array(this.#bytesMax)
      spareBuffer = undefined
    }

    return this.#buffer
  }

  /** Erases the plaintext in our buffer, and leaves the buffer for the next writer. */
  #releaseBuffer(): void {
    if (this.#buffer !== undefined) {
      this.#buffer.fill(0)
      spareBuffer = this.#buffer
      this.#buffer = undefined
    }
  }
}
