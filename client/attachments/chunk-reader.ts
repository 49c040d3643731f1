// Downloads, verifies and decrypts the chunks of one attachment in order.
//
// The chunks form a hash chain. The attachment's *reference* (the object that its upload returned)
// has the hash of the first chunk, and each chunk contains the hash of the next.

import { ChunkCipher } from '../../protocol/attachments/crypto/chunks.ts'
import { chunkCount, sealedLength } from '../../protocol/attachments/layout.ts'
import { CHUNK_BYTES } from '../../protocol/attachments/limits.ts'
import type { ParsedReference } from '../../protocol/attachments/reference.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { FeatureHost } from '../core/index.ts'
import type { AttachmentTransferOptions } from './api.ts'
import { cacheChunk, readCachedChunk } from './chunk-cache.ts'
import { request } from './requests.ts'
import { readQueuedChunk } from './upload-queue.ts'

export interface ChunkReaderOptions {
  readonly onProgress: AttachmentTransferOptions['onProgress']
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
  }

  get isDone(): boolean {
    return this.#nextIndex === chunkCount(this.#reference.size)
  }

  /** Resolves to the next chunk, both decrypted (`bytes`) and as it is stored (`sealed`). */
  async readNext(signal: AbortSignal): Promise<{ bytes: Uint8Array; sealed: Uint8Array }> {
    const { usesCache, onProgress } = this.#options
    const { size } = this.#reference
    const index = this.#nextIndex
    const chunk = { index, length: sealedLength(size, index) }

    // Storage that fails must not fail the download.
    const { storage } = this.#host
    const reportFailure = this.#host.report.failure('caching an attachment')
    const cached = usesCache
      ? await readCachedChunk(storage, this.#nextHash).catch(reportFailure)
      : undefined

    const sealed =
      cached ??
      (await readQueuedChunk(storage, this.#reference.id, index).catch(reportFailure)) ??
      (await request(this.#host, { method: 'GET', address: this.#reference, chunk, signal }))
    const opened = await this.#cipher.open(index, { sealed, hash: this.#nextHash })
    if (opened === undefined) {
      const position = `${index + 1} of ${chunkCount(size)}`
      throw new WaypostError('damaged', `chunk ${position} of the attachment is damaged`, {
        hint: 'The stored file does not match its reference. Ask its sender to attach it again.',
      })
    }

    if (usesCache && cached === undefined) {
      await cacheChunk(storage, this.#nextHash, sealed).catch(reportFailure)
    }

    this.#nextIndex += 1
    this.#nextHash = opened.nextHash
    onProgress?.(this.isDone ? 1 : (this.#nextIndex * CHUNK_BYTES) / size)

    return { bytes: opened.bytes, sealed }
  }
}
