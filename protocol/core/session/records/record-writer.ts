// Encrypts the frames of one channel. Frames that arrive while a record is being encrypted are
// batched into the next record, so the cost per frame falls as traffic rises.

import { NO_BYTES } from '../../base/units.ts'
import { type Pieces, packMessage } from '../../wire/batch.ts'
import type { RecordChannel, RecordLayer } from './record-layer.ts'

/**
 * Record bodies of at least this size are assembled in one reusable buffer. Smaller ones are
 * allocated individually, because most links never need the large buffer.
 */
const SHARED_FROM_BYTES = 16 * 1024

/**
 * The buffer of the last writer that became idle. With a synchronous cipher, a writer is idle after
 * almost every record, and would otherwise allocate a buffer for each.
 */
let spareBuffer: Uint8Array<ArrayBuffer> | undefined

export interface RecordSink {
  /** Receives the records in order. It is not called after `close()`. */
  send(record: Uint8Array): void
  /** Called when the encryption of a record begins. */
  expect?(record: Promise<unknown>): void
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
  #busy = false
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
    this.#start()
  }

  /** Sends a record even if there is no frame. */
  sendEmpty(): void {
    this.#needsEmptyRecord = true
    this.#start()
  }

  close(): void {
    this.#isClosed = true
    this.#frames = []
  }

  #start(): void {
    if (this.#busy || this.#isClosed) {
      return
    }

    this.#busy = true

    // Wait for one microtask, so that frames pushed in the same turn share the record.
    void Promise.resolve().then(() => this.#run())
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isClosed && (this.#frames.length > 0 || this.#needsEmptyRecord)) {
        this.#needsEmptyRecord = false
        const sealing = this.#layer.seal(this.#channel, 'data', this.#next(), this.#nowMs())
        this.#sink.expect?.(sealing)

        const record = await sealing
        if (!this.#isClosed) {
          this.#sink.send(record)
        }
      }
    } catch {
      // The keys have been erased. The link will resend any unacknowledged frames on another path.
      this.close()
    } finally {
      this.#busy = false
      spareBuffer = this.#buffer?.fill(0) ?? spareBuffer
      this.#buffer = undefined
    }
  }

  #next(): Uint8Array {
    if (this.#frames.length === 0) {
      return NO_BYTES
    }

    const { message, count } = packMessage(this.#frames, this.#bytesMax, (bytes) => {
      if (bytes < SHARED_FROM_BYTES || bytes > this.#bytesMax) {
        return new Uint8Array(bytes)
      }

      if (this.#buffer === undefined) {
        this.#buffer =
          spareBuffer?.length === this.#bytesMax ? spareBuffer : new Uint8Array(this.#bytesMax)
        spareBuffer = undefined
      }

      return this.#buffer
    })

    this.#frames.splice(0, count)
    return message
  }
}
