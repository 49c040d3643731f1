// Receives files. An accepted file is a `Download`, which reads from one stream after another until
// it has all bytes.
//
// A new stream continues a download only if it comes from the same endpoint, belongs to the same
// call of `sendFile`, and announces the same contents. Anything else is a new offer, whose id
// contains the sender's peer id. So no peer can add bytes to another peer's file.

import { BoundedMap } from '../../../../protocol/core/base/bounded-map.ts'
import { encodeCbor } from '../../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { ByteStream, IncomingFile, Transfer } from '../../api.ts'
import { checkOptions } from '../../base/options.ts'
import type { Endpoint } from '../../base/types.ts'
import { type PeerStream, TIMED_OUT } from '../../streams/stream.ts'
import { abortedError, type FilePart } from '../transfers.ts'
import { DECLINED, type FileOffer, isOffset, parseOffer } from './offer.ts'
import { type FileStorage, PartialFile } from './partial-file.ts'
import { explainReset, waitForStep } from './patience.ts'

/**
 * How many finished downloads are remembered, in case an outage kept our confirmation from reaching
 * the sender.
 */
const FINISHED_MAX = 1_000

/** The downloads of one client. */
export class Downloads {
  readonly #storage: FileStorage | undefined
  readonly #active = new Map<string, Download>()
  readonly #finished = new BoundedMap<string, true>(FINISHED_MAX)

  /** Without a storage, incomplete files are kept only in memory. */
  constructor(storage: FileStorage | undefined) {
    this.#storage = storage
  }

  /** Interprets the offer in the header of a stream. Throws a RangeError if it is malformed. */
  async offered(stream: PeerStream, from: Endpoint, header: unknown): Promise<FilePart> {
    const offer = parseOffer(header)
    const id = `${from.id}-${offer.hash}-${offer.size}`
    const key = `${id} ${from.connectionId} ${offer.call}`

    if (!offer.isResumed) {
      return { file: await this.#incomingFile(stream, offer, id, key) }
    }

    const resume = () => {
      stream.accept()

      const download = this.#active.get(key)
      if (download !== undefined) {
        download.resume(stream)
      } else if (this.#finished.has(key)) {
        sendOffset(stream, offer.size)
      } else {
        stream.reset()
      }
    }

    return { resume }
  }

  /**
   * Fails the downloads of a room, or all of them. An interrupted download has no stream that would
   * end it.
   */
  close(error: WaypostError, room?: string): void {
    for (const download of this.#active.values()) {
      if (room === undefined || download.room === room) {
        download.close(error)
      }
    }
  }

  async #incomingFile(
    stream: PeerStream,
    offer: FileOffer,
    id: string,
    key: string,
  ): Promise<IncomingFile> {
    const { name, type, size, metadata } = offer
    const partial = new PartialFile(this.#storage, id, offer)

    let isAccepted = false
    const claim = (what: string, options: Transfer, ...more: string[]) => {
      checkOptions(what, options, ['timeoutMs', 'signal', 'onProgress', ...more])

      if (isAccepted) {
        throw new TypeError(`${what}: the file has already been accepted`)
      }

      isAccepted = true
    }

    const start = (options: Transfer, offset: number) => {
      const download = new Download(stream, size, offset, options, (isComplete) => {
        this.#active.delete(key)
        if (isComplete) {
          this.#finished.set(key, true)
        }
      })

      this.#active.set(key, download)
      return download
    }

    return {
      id,
      name,
      type,
      size,
      metadata,
      receivedBytes: await partial.storedBytes(),
      stream: (options = {}) => {
        const { offset = 0 } = options
        if (!isOffset(offset, size)) {
          throw new RangeError(`file.stream: offset must be a whole number from 0 to ${size}`)
        }

        claim('file.stream', options, 'offset')
        return start(options, offset).readable()
      },
      accept: async (options = {}) => {
        claim('file.accept', options)

        const offset = await partial.load()
        const download = start(options, offset)

        for (let bytes = await download.read(); bytes; bytes = await download.read()) {
          await partial.append(bytes)
        }

        return partial.finish(name, type)
      },
      decline: () => stream.reset(DECLINED),
    }
  }
}

class Download {
  readonly room: string | undefined
  readonly #size: number
  readonly #options: Transfer
  readonly #onEnd: (isComplete: boolean) => void
  #received: number
  #stream: PeerStream
  #reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>
  /**
   * A stream with which the sender has resumed. It is answered when the current one has no read in
   * progress, so the offset is exact.
   */
  #nextStream: PeerStream | undefined
  /** Ends the wait for the next stream. */
  #wake: (() => void) | undefined
  /** Set when we have given up, or may no longer wait for another stream. */
  #error: unknown
  readonly #abort = () => this.#fail(abortedError(this.#options.signal))

  constructor(
    stream: PeerStream,
    size: number,
    offset: number,
    options: Transfer,
    onEnd: (isComplete: boolean) => void,
  ) {
    this.room = stream.room
    this.#size = size
    this.#received = offset
    this.#options = options
    this.#onEnd = onEnd
    this.#stream = stream
    this.#reader = stream.readable.getReader()

    if (stream.hasFailed) {
      // An unanswered offer is never resumed.
      this.#reader.closed.catch((error) =>
        this.close(explainReset(error, 'sender') as WaypostError),
      )
    }

    options.signal?.addEventListener('abort', this.#abort)

    if (options.signal?.aborted) {
      this.#abort()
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
      cancel: this.#abort,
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

      this.#received += value?.length ?? 0

      const hasWrongSize = done ? this.#received < size : this.#received > size
      if (hasWrongSize) {
        const problem = `the file does not have the ${size} bytes that its sender announced`
        throw new WaypostError('unverified', problem)
      }

      this.#options.onProgress?.(done ? 1 : this.#received / size)

      if (done) {
        this.#end(true)
      }

      return value
    } catch (error) {
      this.#fail(explainReset(error, 'sender'))
      throw this.#error
    }
  }

  resume(stream: PeerStream): void {
    this.#nextStream?.reset()
    this.#nextStream = stream
    this.#stream.reset()
    this.#wake?.()
  }

  /**
   * Stops waiting for the sender. Bytes that have all arrived stay readable, because we have
   * confirmed them.
   */
  close(error: WaypostError): void {
    this.#error ??= error
    this.#wake?.()
  }

  /** Reads from the current stream. If that has been lost, waits for the sender to resume. */
  async #readAcrossStreams(): Promise<ReadableStreamReadResult<Uint8Array<ArrayBuffer>>> {
    for (;;) {
      try {
        return await this.#reader.read()
      } catch (error) {
        const isOutage = (error as WaypostError).code === 'peer-unreachable'
        if (this.#nextStream === undefined && !isOutage) {
          throw error
        }
      }

      if (this.#nextStream === undefined && this.#error === undefined) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve
        })
      }

      if (this.#nextStream === undefined || this.#error !== undefined) {
        throw this.#error
      }

      this.#stream = this.#nextStream
      this.#nextStream = undefined
      this.#reader = this.#stream.readable.getReader()
      sendOffset(this.#stream, this.#received)
    }
  }

  #fail(error: unknown): void {
    if ((error as WaypostError).code === 'timeout') {
      this.#stream.breakOff(error as WaypostError, TIMED_OUT)
    }

    this.close(error as WaypostError)
    this.#stream.reset()
    this.#nextStream?.reset()
    this.#end(false)
  }

  #end(isComplete: boolean): void {
    if (isComplete && this.#nextStream !== undefined) {
      sendOffset(this.#nextStream, this.#size)
    }

    this.#options.signal?.removeEventListener('abort', this.#abort)
    this.#onEnd(isComplete)
  }
}

/** Accepts an offer, and asks for the file's contents from this offset on. */
function sendOffset(stream: PeerStream, offset: number): void {
  const writer = stream.writable.getWriter()
  // If the answer cannot be sent, the readable fails too, and its error reports the cause.
  Promise.all([writer.write(encodeCbor([offset], 'offset')), writer.close()]).catch(() => {})
}
