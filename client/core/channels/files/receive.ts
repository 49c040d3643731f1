// Receives offers of files, in the wire format of offer.ts. An accepted file is a `Download`, which
// reads from one stream after another until it has all bytes.
//
// A new stream continues a download only if it comes from the same endpoint, belongs to the same
// call of `sendFile`, and announces the same file. Anything else is a new offer, whose id depends
// on the sender's peer id. So no peer can add bytes to another peer's file.

import { BoundedMap } from '../../../../protocol/core/base/containers/bounded-map.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { encode } from '../../../../protocol/core/base/formats/basic-codecs.ts'
import { concat, equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import type { ByteStream, IncomingFile, Transfer as TransferOptions } from '../../api.ts'
import type { Endpoint } from '../../base/endpoint.ts'
import { checkOptions } from '../../base/options.ts'
import { abortedError, type PeerStream } from '../../streams/stream.ts'
import type { OfferResult } from '../transfers.ts'
import {
  DECLINED,
  FILE_REQUEST,
  type FileOffer,
  type FileRequest,
  fileIdOf,
  HASH_BYTES,
  hashRange,
  parseOffer,
  RANGE_BYTES_MAX,
} from './offer.ts'
import { type Beginning, type FileStorage, PartialFile } from './partial-file.ts'
import { errorCode, explainReset, resetCodeFor, waitForStep } from './transfer-steps.ts'

/**
 * How many finished downloads are remembered, in case an outage kept our confirmation from reaching
 * the sender.
 */
const FINISHED_MAX = 1_000

const TRANSFER_OPTIONS = ['timeoutMs', 'signal', 'onProgress']

/** The downloads of one client. */
export class Downloads {
  readonly #storage: FileStorage | undefined
  /** This map and the next are keyed by `transferKey` (see `receiveOffer`). */
  readonly #active = new Map<string, Download>()
  readonly #finished = new BoundedMap<string, true>(FINISHED_MAX)

  /** Without a storage, incomplete files are kept only in memory. */
  constructor(storage: FileStorage | undefined) {
    this.#storage = storage
  }

  /**
   * Interprets the offer in the header of a stream. Throws a RangeError if it is malformed.
   *
   * The result has a `file` for the application, or a function to `resume` a download. The caller
   * uses either only after it has checked that the sender may send to the stream's channel.
   */
  async receiveOffer(stream: PeerStream, from: Endpoint, header: unknown): Promise<OfferResult> {
    const offer = parseOffer(header)

    // `fileId` identifies the file, and stays the same when either page reloads. `transferKey`
    // identifies one call of `sendFile`, and matches a resumed stream to its download.
    const fileId = await fileIdOf(from.id, offer)
    const transferKey = `${fileId} ${from.connectionId} ${offer.call}`

    if (offer.isResumed) {
      return { kind: 'resumption', resume: () => this.#resume(transferKey, stream, offer.size) }
    }

    const file = await this.#createFile(stream, offer, fileId, transferKey)
    return { kind: 'file', file }
  }

  /**
   * Builds the object of the `file` event. Through it, the application declines the file, or
   * receives it either as a stream or as a complete `File`.
   */
  async #createFile(
    stream: PeerStream,
    offer: FileOffer,
    fileId: string,
    transferKey: string,
  ): Promise<IncomingFile> {
    const { name, type, size, metadata } = offer
    const partial = new PartialFile(this.#storage, fileId, offer)
    const download = (beginning: Beginning, options: TransferOptions) =>
      this.#start(transferKey, stream, { size, beginning, options })

    let isAccepted = false
    const markAccepted = (method: string) => {
      if (isAccepted) {
        throw new TypeError(`${method}: the file has already been accepted`)
      }

      isAccepted = true
    }

    return {
      id: fileId,
      name,
      type,
      size,
      metadata,
      receivedBytes: await partial.storedBytes(),
      stream: (options = {}) => {
        checkOptions('file.stream', options, [...TRANSFER_OPTIONS, 'resumeFrom'])

        const { resumeFrom: contents = new Blob([]) } = options
        if (!(contents instanceof Blob) || contents.size > size) {
          throw new TypeError(`file.stream: resumeFrom must be a Blob of at most ${size} bytes`)
        }

        markAccepted('file.stream')

        return download({ contents, truncate: refuseToContinue }, options).readable()
      },
      accept: async (options = {}) => {
        checkOptions('file.accept', options, TRANSFER_OPTIONS)
        markAccepted('file.accept')

        await collect(download(await partial.load(), options), partial)
        return partial.finish()
      },
      decline: () => stream.reset(DECLINED),
    }
  }

  #start(transferKey: string, stream: PeerStream, plan: Omit<DownloadPlan, 'onEnd'>): Download {
    const onEnd = (outcome: DownloadOutcome) => {
      this.#active.delete(transferKey)
      if (outcome === 'complete') {
        this.#finished.set(transferKey, true)
      }
    }

    const download = new Download(stream, { ...plan, onEnd })
    this.#active.set(transferKey, download)
    download.start()

    return download
  }

  #resume(transferKey: string, stream: PeerStream, size: number): void {
    stream.accept()

    const download = this.#active.get(transferKey)
    if (download !== undefined) {
      download.resume(stream)
    } else if (this.#finished.has(transferKey)) {
      // We have the whole file, but the sender missed our confirmation.
      sendRequest(stream, { start: size, end: size })
    } else {
      // The download has failed or was cancelled in the meantime.
      stream.reset()
    }
  }

  /**
   * Fails the downloads of a room, or all of them. Closing the streams is not enough, because a
   * download that is waiting for its sender to resume has no open stream.
   */
  close(error: WaypostError, room?: string): void {
    for (const download of this.#active.values()) {
      if (room === undefined || download.room === room) {
        download.refuseResumption(error)
      }
    }
  }
}

/** We cannot take back what the application has already saved. */
function refuseToContinue(): never {
  throw new WaypostError('unverified', '`resumeFrom` is not the beginning of the offered file', {
    hint: 'Delete what you have saved, and ask for the file again.',
  })
}

async function collect(download: Download, partial: PartialFile): Promise<void> {
  let bytes = await download.read()

  while (bytes !== undefined) {
    try {
      await partial.append(bytes)
    } catch (error) {
      // The device may be out of memory. The sender must not keep waiting for us.
      download.cancel(error)
      throw error
    }

    bytes = await download.read()
  }
}

// ---- one download -------------------------------------------------------------------------------

type DownloadOutcome = 'complete' | 'failed'

interface DownloadPlan {
  readonly size: number
  readonly beginning: Beginning
  readonly options: TransferOptions
  /** Called exactly once. */
  onEnd(outcome: DownloadOutcome): void
}

/**
 * Reads the contents of one accepted file. If an outage ends the stream, the sender opens another,
 * and the download tells it where to continue.
 */
export class Download {
  readonly room: string | undefined
  readonly #size: number
  readonly #options: TransferOptions
  readonly #onEnd: (outcome: DownloadOutcome) => void
  readonly #beginning: Beginning
  /** Includes as much of the beginning as has matched the sender's hashes. */
  #receivedBytes = 0
  /** Where the beginning ends. */
  #keptBytes: number
  /** What the current stream has delivered of the hash that we have requested. */
  #hash: Uint8Array = NO_BYTES
  #stream: PeerStream
  #reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>
  /**
   * A new stream that the sender has opened after an outage. We do not send our request until the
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

  constructor(stream: PeerStream, { size, beginning, options, onEnd }: DownloadPlan) {
    this.room = stream.room
    this.#size = size
    this.#beginning = beginning
    this.#keptBytes = beginning.contents.size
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
      this.#request()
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
      while (this.#receivedBytes < this.#keptBytes) {
        await this.#compareNextRange()
      }

      const value = await this.#readNext()
      const done = value === undefined

      this.#receivedBytes += value?.length ?? 0

      const hasWrongSize = done ? this.#receivedBytes < size : this.#receivedBytes > size
      if (hasWrongSize) {
        throw wrongSizeError(size)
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

  /**
   * Keeps the next range of our beginning if the sender has the same, and asks for what follows.
   */
  async #compareNextRange(): Promise<void> {
    const range = this.#nextRange
    const hashes = [hashRange(this.#beginning.contents, range), this.#readHash()] as const
    const [ours, theirs] = await Promise.all(hashes)

    if (equalBytes(ours, theirs)) {
      this.#receivedBytes = range.end
      this.#options.onProgress?.(range.end / this.#size)
    } else {
      this.#beginning.truncate(range.start)
      this.#keptBytes = range.start
    }

    this.#request()
  }

  async #readHash(): Promise<Uint8Array> {
    while (this.#hash.length < HASH_BYTES) {
      const bytes = await this.#readNext()
      if (bytes === undefined) {
        throw wrongSizeError(this.#size)
      }

      this.#hash = concat([this.#hash, bytes])
    }

    return this.#hash
  }

  /** It is empty once nothing is left to compare. */
  get #nextRange(): FileRequest {
    const start = this.#receivedBytes
    const keptAhead = Math.max(0, this.#keptBytes - start)
    return { start, end: start + Math.min(keptAhead, RANGE_BYTES_MAX) }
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

  /** Rejects if the transfer stalls, or if the sender has left for good. */
  async #readNext(): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const { timeoutMs } = this.#options
    const read = waitForStep(this.#readAcrossStreams(), () => this.#stream, 'sender', timeoutMs)
    return (await read).value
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
        return this.#request()
      }

      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }

    throw this.#stopReason
  }

  #request(): void {
    this.#hash = NO_BYTES
    sendRequest(this.#stream, this.#nextRange)
  }

  #end(outcome: DownloadOutcome): void {
    if (this.#hasEnded) {
      return
    }

    this.#hasEnded = true

    // The sender has resumed just as the last bytes arrived. Tell it that nothing is missing.
    if (outcome === 'complete' && this.#nextStream !== undefined) {
      sendRequest(this.#nextStream, { start: this.#size, end: this.#size })
    }

    this.#options.signal?.removeEventListener('abort', this.#onAbort)
    this.#onEnd(outcome)
  }
}

function wrongSizeError(size: number): WaypostError {
  const problem = `the file does not have the ${size} bytes that its sender announced`
  return new WaypostError('unverified', problem, { hint: 'Ask for the file again.' })
}

/** The first request also accepts the offer. */
export function sendRequest(stream: PeerStream, request: FileRequest): void {
  const writer = stream.writable.getWriter()
  const isLast = request.start === request.end
  const steps = [writer.write(encode(FILE_REQUEST, request)), isLast && writer.close()]
  writer.releaseLock()

  // If the request cannot be sent, the readable fails too, and its error reports the cause.
  Promise.all(steps).catch(() => {})
}
