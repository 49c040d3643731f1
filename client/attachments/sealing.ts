// Encrypts a file chunk by chunk, and creates its *reference*: the JSON object with the file's
// address, its key and the hash of its first chunk.

import { ChunkCipher, END_OF_CHAIN } from '../../protocol/attachments/crypto/chunks.ts'
import { chunkCount } from '../../protocol/attachments/layout.ts'
import { ATTACHMENT_ID_BYTES, CHUNK_BYTES } from '../../protocol/attachments/limits.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { LABEL_LENGTH_MAX } from '../../protocol/core/base/file-labels.ts'
import { SIZES, type Suite } from '../../protocol/core/crypto/suite.ts'
import type { Attachment } from './api.ts'

/** The fields of a reference that say where the edge stores the attachment. */
export interface ReferenceAddress {
  readonly id: string
  readonly document?: string
  readonly room?: string
}

export function newAttachmentId(suite: Suite): string {
  return toBase64url(suite.random(ATTACHMENT_ID_BYTES))
}

/**
 * Encrypts one file, as often as needed, and with the same result each time. So a file whose upload
 * was interrupted can be queued on the device, and the edge need not store any chunk twice.
 */
export class FileSealer {
  readonly file: Blob
  readonly address: ReferenceAddress
  readonly #suite: Suite
  readonly #key: Uint8Array
  /** The hashes of the chunks that we have passed on, by their index. */
  readonly #hashes = new Map<number, Uint8Array>()

  constructor(
    suite: Suite,
    file: Blob,
    address: ReferenceAddress = { id: newAttachmentId(suite) },
  ) {
    this.file = file
    this.address = address
    this.#suite = suite
    this.#key = suite.random(SIZES.aeadKey)
  }

  /**
   * Passes each encrypted chunk to `onChunk`, and resolves to the reference. A chunk contains the
   * hash of the next one, so the last chunk comes first.
   */
  async seal(onChunk: (index: number, sealed: Uint8Array) => unknown): Promise<Attachment> {
    const { file } = this
    const cipher = await ChunkCipher.create(this.#suite, this.#key, file.size)
    let nextHash = END_OF_CHAIN

    for (let index = chunkCount(file.size) - 1; index >= 0; index--) {
      const start = index * CHUNK_BYTES
      const bytes = new Uint8Array(await file.slice(start, start + CHUNK_BYTES).arrayBuffer())
      const { sealed, hash } = await cipher.seal(index, { bytes, nextHash })
      this.#requireUnchanged(index, hash)

      await onChunk(index, sealed)
      nextHash = hash
    }

    return {
      name: ((file as Partial<File>).name ?? '').slice(0, LABEL_LENGTH_MAX),
      type: file.type.slice(0, LABEL_LENGTH_MAX),
      size: file.size,
      ...this.address,
      key: toBase64url(this.#key),
      hash: toBase64url(nextHash),
    }
  }

  /** A chunk's nonce is its index, so two different chunks with one index must never get out. */
  #requireUnchanged(index: number, hash: Uint8Array): void {
    const earlierHash = this.#hashes.get(index) ?? hash
    if (!equalBytes(earlierHash, hash)) {
      throw new WaypostError('damaged', 'the file has changed while it was being read', {
        hint: 'Attach the file again.',
      })
    }

    this.#hashes.set(index, hash)
  }
}
