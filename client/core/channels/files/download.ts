// Reads the contents of one accepted file. If an outage ends the stream, the sender opens another,
// and the download tells it where to continue. offer.ts describes the wire format.

import { encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { ByteStream, Transfer as TransferOptions } from '../../api.ts'
import { abortedError } from '../../streams/reset-codes.ts'
import type { PeerStream } from '../../streams/stream.ts'
import { errorCode, explainReset, resetCodeFor, waitForStep } from './transfer-steps.ts'

export type DownloadOutcome = 'complete' | 'failed'

export interface DownloadPlan {
  readonly size: number
  /** The position from which we want the file. */
  readonly offset: number
  readonly options: TransferOptions
  /** Called exactly once. */
  onEnd(outcome: DownloadOutcome): void
}

export class Download {
  readonly room: string | undefined
  readonly #size: number
  readonly #options: TransferOptions
  readonly #onEnd: (outcome: DownloadOutcome) => void
  /** Includes the offset at which the download began. */
  #receivedBytes: number
  #stream: PeerStream
  #reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>
  /**
   * A new stream that the sender has opened after an outage. We do not tell it our offset until the
   * read on the old stream has ended, because that read could still add to `#receivedBytes`.
   */
  #nextStream: PeerStream | undefined
  /**
   * Set once the download is cancelled, or its room or client has closed. From then on, a failed
   * read rejects with this error instead of waiting for a new stream.
   */
  #stopReason: unknown
  /** Makes a waiting `#switchToNextStream` check `#nextStream` and `#stopReason` again. */
  #wake: (() => void) | undefined
  #hasEnded = false
  readonly #onAbort = () => this.cancel(abortedError(this.#options.signal))

  constructor(stream: PeerStream, { size, offset, options, onEnd }: DownloadPlan) {
    this.room = stream.room
    this.#size = size
    this.#receivedBytes = offset
    this.#options = options
    this.#onEnd = onEnd
    this.#stream = stream
    this.#reader = stream.readable.getReader()
  }

  /** Answers the sender's offer, which makes it send the contents. */
  start(): void {
    const { signal } = this.#options
    const { readError } = this.#stream
    signal?.addEventListener('abort', this.#onAbort)

    if (signal?.aborted) {
      this.#onAbort()
    } else if (readError !== undefined) {
      // The stream failed before the application accepted the file. A sender never resumes an offer
      // that had no answer, so we must not wait for it.
      this.cancel(explainReset(readError, 'sender'))
    } else {
      sendOffset(this.#stream, this.#receivedBytes)
    }
  }

  readable(): ByteStream['readable'] {
    return new ReadableStream({
      pull: async (controller) => {
        const bytes = await this.read()
        if (bytes === undefined) {
          controller.close()
        } else {
          controller.enqueue(bytes)
        }
      },
      cancel: this.#onAbort,
    })
  }

  /**
   * Resolves to the next bytes, or to undefined at the end. Fails if there are more or fewer bytes
   * than announced.
   */
  async read(): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const size = this.#size
    try {
      // `waitForStep` rejects if the transfer stalls, or if the sender has left for good.
      const { done, value } = await waitForStep(
        this.#readAcrossStreams(),
        () => this.#stream,
        'sender',
        this.#options.timeoutMs,
      )

      this.#receivedBytes += value?.length ?? 0

      const hasWrongSize = done ? this.#receivedBytes < size : this.#receivedBytes > size
      if (hasWrongSize) {
        const problem = `the file does not have the ${size} bytes that its sender announced`
        throw new WaypostError('unverified', problem, { hint: 'Ask for the file again.' })
      }

      this.#options.onProgress?.(done ? 1 : this.#receivedBytes / size)

      if (done) {
        this.#end('complete')
      }

      return value
    } catch (error) {
      // If the download was stopped earlier, that is the real cause of this error.
      const cause = this.#stopReason ?? explainReset(error, 'sender')
      this.cancel(cause)
      throw cause
    }
  }

  /** Switches to a stream with which the sender continues after an outage. */
  resume(stream: PeerStream): void {
    this.#nextStream?.reset()
    this.#nextStream = stream

    // This fails a read that is still waiting on the old stream.
    this.#stream.reset()
    this.#wake?.()
  }

  /**
   * Makes a read fail with the error instead of waiting for the sender to resume. If the whole file
   * has already arrived, it stays readable, because we have told the sender that we have it.
   */
  refuseResumption(error: unknown): void {
    this.#stopReason ??= error
    this.#wake?.()
  }

  /** Gives up the download, and tells the sender. */
  cancel(error: unknown): void {
    this.refuseResumption(error)
    this.#stream.discard(error, resetCodeFor(error))
    this.#nextStream?.reset()
    this.#end('failed')
  }

  /** Reads from the current stream. If that has been lost, waits for the sender to resume. */
  async #readAcrossStreams(): Promise<ReadableStreamReadResult<Uint8Array<ArrayBuffer>>> {
    for (;;) {
      try {
        return await this.#reader.read()
      } catch (error) {
        const isReplaced = this.#nextStream !== undefined
        const isOutage = errorCode(error) === 'peer-unreachable'
        if (!isReplaced && !isOutage) {
          throw error
        }
      }

      await this.#switchToNextStream()
    }
  }

  /** Waits until `resume` has brought a new stream. Rejects if resumption is refused. */
  async #switchToNextStream(): Promise<void> {
    while (this.#stopReason === undefined) {
      if (this.#nextStream !== undefined) {
        this.#stream = this.#nextStream
        this.#nextStream = undefined
        this.#reader = this.#stream.readable.getReader()
        return sendOffset(this.#stream, this.#receivedBytes)
      }

      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }

    throw this.#stopReason
  }

  #end(outcome: DownloadOutcome): void {
    if (this.#hasEnded) {
      return
    }

    this.#hasEnded = true

    // The sender has resumed just as the last bytes arrived. Tell it that nothing is missing.
    if (outcome === 'complete' && this.#nextStream !== undefined) {
      sendOffset(this.#nextStream, this.#size)
    }

    this.#options.signal?.removeEventListener('abort', this.#onAbort)
    this.#onEnd(outcome)
  }
}

/** Accepts an offer, and asks for the file's contents from this offset on. */
export function sendOffset(stream: PeerStream, offset: number): void {
  const writer = stream.writable.getWriter()

  // If the answer cannot be sent, the readable fails too, and its error reports the cause.
  Promise.all([writer.write(encodeCbor([offset], 'offset')), writer.close()]).catch(() => {})
}
