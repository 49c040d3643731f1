// An HTTP request that merges the small chunks of its body.
//
// Node's streams limit the bytes that they queue, but not the chunks, and each queued chunk takes
// hundreds of bytes of memory. A body of one-byte chunks would take a hundred times its size.

import { IncomingMessage } from 'node:http'

/** Chunks wait until they have this many bytes together, or until the event loop's turn ends. */
const BATCH_BYTES = 256

export class CoalescingRequest extends IncomingMessage {
  #batch: Buffer[] = []
  #batchBytes = 0
  #isFlushScheduled = false

  /** Node's parser calls this for each chunk, and with null at the end of the body. */
  override push(chunk: Buffer | null): boolean {
    if (chunk === null) {
      this.#flush()
      return super.push(null)
    }

    this.#batch.push(chunk)
    this.#batchBytes += chunk.length

    if (this.#batchBytes >= BATCH_BYTES) {
      this.#flush()
    } else if (!this.#isFlushScheduled) {
      this.#isFlushScheduled = true
      setImmediate(() => {
        this.#isFlushScheduled = false
        this.#flush()
      })
    }

    // As with any stream, false tells the parser to pause.
    return this.readableLength < this.readableHighWaterMark
  }

  #flush(): void {
    const batch = this.#batch
    this.#batch = []
    this.#batchBytes = 0

    if (batch.length > 0) {
      super.push(batch.length === 1 ? batch[0] : Buffer.concat(batch))
    }
  }
}
