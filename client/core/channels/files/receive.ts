// Receives offers of files. An accepted file is a `Download` (download.ts), which reads from one
// stream after another until it has all bytes.
//
// A new stream continues a download only if it comes from the same endpoint, belongs to the same
// call of `sendFile`, and announces the same contents. Anything else is a new offer, whose id
// contains the sender's peer id. So no peer can add bytes to another peer's file.

import { BoundedMap } from '../../../../protocol/core/base/bounded-map.ts'
import type { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { IncomingFile, Transfer } from '../../api.ts'
import type { Endpoint } from '../../base/endpoint.ts'
import { checkOptions } from '../../base/options.ts'
import type { PeerStream } from '../../streams/stream.ts'
import type { FileFields } from '../transfers.ts'
import { Download, sendOffset } from './download.ts'
import { DECLINED, type FileOffer, isOffset, parseOffer } from './offer.ts'
import { type FileStorage, PartialFile } from './partial-file.ts'

/**
 * How many finished downloads are remembered, in case an outage kept our confirmation from reaching
 * the sender.
 */
const FINISHED_MAX = 1_000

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

  /** Interprets the offer in the header of a stream. Throws a RangeError if it is malformed. */
  async receiveOffer(stream: PeerStream, from: Endpoint, header: unknown): Promise<FileFields> {
    const offer = parseOffer(header)

    // `fileId` identifies the contents, and stays the same when either page reloads. `transferKey`
    // identifies one call of `sendFile`, and matches a resumed stream to its download.
    const fileId = `${from.id}-${offer.hash}-${offer.size}`
    const transferKey = `${fileId} ${from.connectionId} ${offer.call}`

    if (!offer.isResumed) {
      return { file: await this.#createIncomingFile(stream, offer, fileId, transferKey) }
    }

    const resume = () => {
      stream.accept()

      const download = this.#active.get(transferKey)
      if (download !== undefined) {
        download.resume(stream)
      } else if (this.#finished.has(transferKey)) {
        // We have the whole file, but the sender missed our confirmation.
        sendOffset(stream, offer.size)
      } else {
        // The download has failed or was cancelled in the meantime.
        stream.reset()
      }
    }

    return { resume }
  }

  /**
   * Fails the downloads of a room, or all of them. Closing the streams is not enough, because a
   * download that is waiting for its sender to resume has no open stream.
   */
  close(error: WaypostError, room?: string): void {
    for (const download of this.#active.values()) {
      if (room === undefined || download.room === room) {
        download.close(error)
      }
    }
  }

  /** Creates the object that the application gets with the `file` event. */
  async #createIncomingFile(
    stream: PeerStream,
    offer: FileOffer,
    id: string,
    transferKey: string,
  ): Promise<IncomingFile> {
    const { name, type, size, metadata } = offer
    const partial = new PartialFile(this.#storage, id, offer)

    let isAccepted = false
    const acceptOnce = (what: string, options: Transfer, ...extraOptions: string[]) => {
      checkOptions(what, options, ['timeoutMs', 'signal', 'onProgress', ...extraOptions])

      if (isAccepted) {
        throw new TypeError(`${what}: the file has already been accepted`)
      }

      isAccepted = true
    }

    const start = (options: Transfer, offset: number) => {
      const onEnd = (outcome: 'complete' | 'failed') => {
        this.#active.delete(transferKey)
        if (outcome === 'complete') {
          this.#finished.set(transferKey, true)
        }
      }

      const download = new Download(stream, { size, offset, options, onEnd })
      this.#active.set(transferKey, download)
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

        acceptOnce('file.stream', options, 'offset')
        return start(options, offset).readable()
      },
      accept: async (options = {}) => {
        acceptOnce('file.accept', options)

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
