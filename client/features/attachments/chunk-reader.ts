// Downloads, verifies and decrypts the chunks of one attachment in order.
//
// While the caller works on one chunk, the following ones are already being downloaded. That begins
// only once the edge has sent a chunk, so a missing file costs one request, and a cached one none.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { ChunkCipher } from '../../../protocol/features/attachments/crypto/chunks.ts'
import {
  CHUNK_BYTES,
  chunkCount,
  sealedLength,
} from '../../../protocol/features/attachments/limits.ts'
import type { ParsedReference } from '../../../protocol/features/attachments/reference.ts'
import { WINDOW_CHUNKS_MAX } from '../../../protocol/features/attachments/window.ts'
import type { FeatureHost } from '../../host/index.ts'
import { cacheChunk, readCachedChunk } from './chunk-cache.ts'
import { type AttachmentRequest, getWindow, request, requestAhead } from './requests.ts'
import { isDetachedHere, readQueuedChunk } from './upload-queue.ts'

export interface ChunkReaderOptions {
  /** Cancels the downloads that run ahead of the caller. */
  readonly signal: AbortSignal
  readonly onProgress?: ((fraction: number) => void) | undefined
  /** Whether chunks are looked up in this device's cache, and added to it. */
  readonly usesCache: boolean
}

export class ChunkReader {
  readonly #host: FeatureHost
  readonly #reference: ParsedReference
  readonly #cipher: ChunkCipher
  readonly #options: ChunkReaderOptions
  /** The index of the next chunk, and the hash that it must have. */
  #nextIndex = 0
  #nextHash: Uint8Array
  /** The downloads of the chunks from `#nextIndex` on. One that has failed yields undefined. */
  readonly #ahead: Promise<Uint8Array | undefined>[] = []
  readonly #failed = new AbortController()
  readonly #aheadSignal: AbortSignal

  static async open(host: FeatureHost, reference: ParsedReference, options: ChunkReaderOptions) {
    const cipher = await ChunkCipher.create(host.suite, reference.key, reference.size)
    return new ChunkReader(host, reference, cipher, options)
  }

  private constructor(
    host: FeatureHost,
    reference: ParsedReference,
    cipher: ChunkCipher,
    options: ChunkReaderOptions,
  ) {
    this.#host = host
    this.#reference = reference
    this.#cipher = cipher
    this.#options = options
    this.#nextHash = reference.hash
    this.#aheadSignal = AbortSignal.any([options.signal, this.#failed.signal])
  }

  get isDone(): boolean {
    return this.#nextIndex === chunkCount(this.#reference.size)
  }

  /** Resolves to the next chunk, both decrypted (`bytes`) and as it is stored (`sealed`). */
  async readNext(signal: AbortSignal): Promise<{ bytes: Uint8Array; sealed: Uint8Array }> {
    try {
      return await this.#readNext(signal)
    } catch (error) {
      this.#failed.abort()
      throw error
    }
  }

  async #readNext(signal: AbortSignal) {
    const { usesCache, onProgress } = this.#options
    const { size } = this.#reference
    const index = this.#nextIndex

    const downloading = this.#ahead.shift()
    const early = downloading && (await orAborted(downloading, signal))
    const cached = early === undefined && usesCache ? await this.#readFromCache() : undefined
    const local = early === undefined ? (cached ?? (await this.#readFromUploadQueue())) : undefined
    const sealed = early ?? local ?? (await this.#download(signal))

    if (local === undefined) {
      this.#downloadAhead(index + 1)
    }

    // The device's storage is authenticated, so a local copy cannot be corrupt. If it does not
    // match the reference, the edge's copy would not match either.
    const opened = await this.#cipher.open(index, { sealed, hash: this.#nextHash })
    if (opened === undefined) {
      const position = `${index + 1} of ${chunkCount(size)}`
      throw new WaypostError('damaged', `chunk ${position} of the attachment is damaged`, {
        hint: 'The stored file does not match its reference. Ask its sender to attach it again.',
      })
    }

    if (usesCache && cached === undefined) {
      await this.#addToCache(sealed)
    }

    this.#nextIndex += 1
    this.#nextHash = opened.nextHash
    onProgress?.(this.isDone ? 1 : (this.#nextIndex * CHUNK_BYTES) / size)

    return { bytes: opened.bytes, sealed }
  }

  async #download(signal: AbortSignal): Promise<Uint8Array> {
    if (this.#nextIndex === 0 && (await this.#isDetachedHere())) {
      throw new WaypostError('not-found', 'the attachment was detached before its upload', {
        hint: 'Attach the file itself again.',
      })
    }

    const { body } = await request(this.#host, this.#chunkRequest(this.#nextIndex, signal))
    return body
  }

  /** Tops up `#ahead`, whose first download is that of `firstIndex`. */
  #downloadAhead(firstIndex: number): void {
    const window = getWindow(this.#host, 'GET')
    const wantedCount = Math.min(WINDOW_CHUNKS_MAX, chunkCount(this.#reference.size) - firstIndex)

    while (this.#ahead.length < wantedCount && window.hasRoom) {
      const details = this.#chunkRequest(firstIndex + this.#ahead.length, this.#aheadSignal)
      this.#ahead.push(requestAhead(this.#host, details))
    }
  }

  #chunkRequest(index: number, signal: AbortSignal): AttachmentRequest {
    const address = this.#reference
    const chunk = { index, length: sealedLength(address.size, index) }
    return { method: 'GET', address, chunk, signal }
  }

  // Storage that fails must not fail the download. So the methods below only report an error, and
  // then resolve to undefined.

  /** A file that this device is still uploading can be read from its queue of uploads. */
  #readFromUploadQueue() {
    const reading = readQueuedChunk(this.#host.storage, this.#reference.id, this.#nextIndex)
    return reading.catch(this.#host.report.failure('reading a queued attachment'))
  }

  #isDetachedHere() {
    const checking = isDetachedHere(this.#host.storage, this.#reference)
    return checking.catch(this.#host.report.failure('reading a queued attachment'))
  }

  #readFromCache() {
    const reading = readCachedChunk(this.#host.storage, this.#nextHash)
    return reading.catch(this.#host.report.failure('caching an attachment'))
  }

  #addToCache(sealed: Uint8Array) {
    const writing = cacheChunk(this.#host.storage, this.#nextHash, sealed)
    return writing.catch(this.#host.report.failure('caching an attachment'))
  }
}
