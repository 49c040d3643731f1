// Receives offers of files. An accepted file is a `Download` (download.ts), which reads from one
// stream after another until it has all bytes.
//
// A new stream continues a download only if it comes from the same endpoint, belongs to the same
// call of `sendFile`, and announces the same file. Anything else is a new offer, whose id
// depends on the sender's peer id. So no peer can add bytes to another peer's file.

import { BoundedMap } from '../../../../protocol/core/base/bounded-map.ts'
import type { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { Endpoint } from '../../base/endpoint.ts'
import type { PeerStream } from '../../streams/stream.ts'
import type { OfferResult } from '../transfers.ts'
import { Download, type DownloadOutcome, type DownloadPlan, sendRequest } from './download.ts'
import { createIncomingFile } from './incoming-file.ts'
import { DECLINED, fileIdOf, parseOffer } from './offer.ts'
import { PartialFile } from './partial-file.ts'
import type { FileStorage } from './stored-parts.ts'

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

    const file = await createIncomingFile({
      fileId,
      offer,
      partial: new PartialFile(this.#storage, fileId, offer),
      decline: () => stream.reset(DECLINED),
      download: (beginning, options) =>
        this.#start(transferKey, stream, { size: offer.size, beginning, options }),
    })

    return { kind: 'file', file }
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
