// Reads the contents of one accepted file. If an outage ends the stream, the sender opens another,
// and the download tells it where to continue. offer.ts describes the wire format.

import { encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { ByteStream, Transfer } from '../../api.ts'
import { abortedError, TIMED_OUT } from '../../streams/reset-codes.ts'
import type { PeerStream } from '../../streams/stream.ts'
import { explainReset, waitForStep } from './transfer-steps.ts'

interface DownloadPlan {
  readonly size: number
  /** The position from which we want the file. */
  readonly offset: number
  readonly options: Transfer
  onEnd(outcome: 'complete' | 'failed'): void
}

export class Download {
  readonly room: string | undefined
  readonly #size: number
  readonly #options: Transfer
  readonly #onEnd: DownloadPlan['onEnd']
  /** Includes the offset at which the download began. */
  #receivedBytes: number
  #stream: PeerStream
  #reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>
  /**
   * A new stream that the sender has opened after an outage. We do not tell it our offset until the
   * read on the old stream has ended, because that read could still add to `#receivedBytes`.
   */
  #nextStream: PeerStream | undefined
  /** Ends the wait for the next stream. */
  #stopWaiting: (() => void) | undefined
  /** Set when we have given up, or may no longer wait for another stream. */
  #error: unknown
  readonly #onAbort = () => this.#fail(abortedError(this.#options.signal))

  constructor(stream: PeerStream, { size, offset, options, onEnd }: DownloadPlan) {
    this.room = stream.room
    this.#size = size
    this.#receivedBytes = offset
    this.#options = options
    this.#onEnd = onEnd
    this.#stream = stream
    this.#reader = stream.readable.getReader()

    if (stream.hasFailed) {
      // The stream failed before the application accepted the file. A sender never resumes an offer
      // that had no answer, so we must not wait for it.
      this.#reader.closed.catch((error) =>
        this.close(explainReset(error, 'sender') as WaypostError),
      )
    }

    options.signal?.addEventListener('abort', this.#onAbort)

    if (options.signal?.aborted) {
      this.#onAbort()
    } else {
      sendOffset(stream, offset)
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
        throw new WaypostError('unverified', problem)
      }

      this.#options.onProgress?.(done ? 1 : this.#receivedBytes / size)

      if (done) {
        this.#end('complete')
      }

      return value
    } catch (error) {
      this.#fail(explainReset(error, 'sender'))
      throw this.#error
    }
  }

  /** Switches to a stream with which the sender continues after an outage. */
  resume(stream: PeerStream): void {
    this.#nextStream?.reset()
    this.#nextStream = stream

    // This fails a read that is still waiting on the old stream.
    this.#stream.reset()
    this.#stopWaiting?.()
  }

  /**
   * Stops waiting for the sender to resume. If the whole file has already arrived, it stays
   * readable, because we have told the sender that we have it.
   */
  close(error: WaypostError): void {
    this.#error ??= error
    this.#stopWaiting?.()
  }

  /** Reads from the current stream. If that has been lost, waits for the sender to resume. */
  async #readAcrossStreams(): Promise<ReadableStreamReadResult<Uint8Array<ArrayBuffer>>> {
    for (;;) {
      try {
        return await this.#reader.read()
      } catch (error) {
        // We go on only if `resume` has replaced the stream, or may still do so.
        const isOutage = (error as WaypostError).code === 'peer-unreachable'
        if (this.#nextStream === undefined && !isOutage) {
          throw error
        }
      }

      // Wait for `resume` or `close`, unless one of them has been called already.
      if (this.#nextStream === undefined && this.#error === undefined) {
        await new Promise<void>((resolve) => {
          this.#stopWaiting = resolve
        })
      }

      if (this.#nextStream === undefined || this.#error !== undefined) {
        throw this.#error
      }

      this.#stream = this.#nextStream
      this.#nextStream = undefined
      this.#reader = this.#stream.readable.getReader()
      sendOffset(this.#stream, this.#receivedBytes)
    }
  }

  /** Gives up the download, and tells the sender. */
  #fail(error: unknown): void {
    if ((error as WaypostError).code === 'timeout') {
      this.#stream.breakOff(error as WaypostError, TIMED_OUT)
    }

    this.close(error as WaypostError)
    this.#stream.reset()
    this.#nextStream?.reset()
    this.#end('failed')
  }

  #end(outcome: 'complete' | 'failed'): void {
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
