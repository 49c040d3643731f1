// Encrypts a file chunk by chunk, and creates its *reference*: the JSON object with the file's
// address, its key and the hash of its first chunk.

import { ChunkCipher, END_OF_CHAIN } from '../../protocol/attachments/crypto/chunks.ts'
import { chunkCount } from '../../protocol/attachments/layout.ts'
import {
  ATTACHMENT_ID_BYTES,
  CHUNK_BYTES,
  LABEL_LENGTH_MAX,
} from '../../protocol/attachments/limits.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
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
 * Passes each encrypted chunk to `onChunk`, and resolves to the reference. A chunk contains the
 * hash of the next one, so the last chunk comes first.
 */
export async function sealFile(
  suite: Suite,
  file: Blob,
  address: ReferenceAddress,
  onChunk: (index: number, sealed: Uint8Array) => unknown,
): Promise<Attachment> {
  const key = suite.random(SIZES.aeadKey)
  const cipher = await ChunkCipher.create(suite, key, file.size)
  let nextHash = END_OF_CHAIN

  for (let index = chunkCount(file.size) - 1; index >= 0; index--) {
    const start = index * CHUNK_BYTES
    const bytes = new Uint8Array(await file.slice(start, start + CHUNK_BYTES).arrayBuffer())
    const { sealed, hash } = await cipher.seal(index, { bytes, nextHash })

    await onChunk(index, sealed)
    nextHash = hash
  }

  return {
    name: ((file as Partial<File>).name ?? '').slice(0, LABEL_LENGTH_MAX),
    type: file.type.slice(0, LABEL_LENGTH_MAX),
    size: file.size,
    ...address,
    key: toBase64url(key),
    hash: toBase64url(nextHash),
  }
}
