// Encrypts the frames of one channel. Frames that come while a record is being encrypted share the next record, so more traffic needs
// fewer records for each frame.

import { NO_BYTES } from '../../base/units.ts'
import { type Pieces, packMessage } from '../../wire/batch.ts'
import type { RecordChannel, RecordLayer } from './record-layer.ts'

/** Smaller bodies get memory of their own, because most links never send larger ones. */
const SHARED_FROM_BYTES = 16 * 1024

export interface RecordSink {
  /** Gets the records in order, and none after `close()`. */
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
  /** Memory in which large bodies are assembled, one after the other. Kept while records follow each other. */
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
    if (this.#busy || this.#isClosed) return
    this.#busy = true
    // Further frames of this turn share the record.
    void Promise.resolve().then(() => this.#run())
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isClosed && (this.#frames.length > 0 || this.#needsEmptyRecord)) {
        this.#needsEmptyRecord = false
        const sealing = this.#layer.seal(this.#channel, 'data', this.#next(), this.#nowMs())
        this.#sink.expect?.(sealing)
        const record = await sealing
        if (!this.#isClosed) this.#sink.send(record)
      }
    } catch {
      // The keys are gone. The link sends again on another path what was not acknowledged.
      this.close()
    } finally {
      this.#busy = false
      this.#buffer = undefined
    }
  }

  #next(): Uint8Array {
    if (this.#frames.length === 0) return NO_BYTES
    const { message, count } = packMessage(this.#frames, this.#bytesMax, (bytes) => {
      if (bytes < SHARED_FROM_BYTES || bytes > this.#bytesMax) return new Uint8Array(bytes)
      this.#buffer ??= new Uint8Array(this.#bytesMax)
      return this.#buffer
    })
    this.#frames.splice(0, count)
    return message
  }
}
