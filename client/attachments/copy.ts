// Copies an attachment into a document, for `document.attach(reference)`. The encrypted chunks are
// downloaded and uploaded unchanged, so the copy has the key and the hash of the original.

import { ATTACHMENT_ID_BYTES, DOWNLOAD_BYTES_DEFAULT } from '../../protocol/attachments/limits.ts'
import type { ParsedReference } from '../../protocol/attachments/reference.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { FeatureHost } from '../core/index.ts'
import type { AttachmentTransferOptions } from './api.ts'
import { ChunkReader } from './chunk-reader.ts'
import { checkBudget, uploadChunks } from './chunk-upload.ts'
import { type OwningDocument, toAddress } from './owning-document.ts'
import type { ReferenceAddress } from './sealing.ts'

interface CopyOptions extends AttachmentTransferOptions {
  readonly signal: AbortSignal
}

/**
 * Stores the same encrypted chunks under an address in the document, and resolves to that address.
 * All chunks are held in memory, so that nothing is uploaded unless the whole file is intact.
 */
export async function copyIntoDocument(
  host: FeatureHost,
  source: ParsedReference,
  document: OwningDocument,
  { signal, onProgress }: CopyOptions,
): Promise<ReferenceAddress> {
  const { size } = source
  if (size > DOWNLOAD_BYTES_DEFAULT) {
    throw new WaypostError('too-large', `the attachment exceeds ${DOWNLOAD_BYTES_DEFAULT} bytes`, {
      hint: 'Download it, and attach the file.',
    })
  }

  // We ask first, so that we do not download a file that the edge then refuses to store.
  const address = toAddress(await deriveCopyId(host, source), document)
  const onChunkStored = (fraction: number) => onProgress?.(fraction)
  const upload = { address, size, document, signal, onChunkStored }
  await checkBudget(host, upload)

  const reader = await ChunkReader.open(host, source, { signal, usesCache: false })
  const chunks: Uint8Array[] = []
  while (!reader.isDone) {
    const { sealed } = await reader.readNext(signal)
    chunks.push(sealed)
  }

  await uploadChunks(host, upload, async (send) => {
    for (const [index, sealed] of [...chunks.entries()].reverse()) {
      await send(index, sealed)
    }
  })

  return address
}

/**
 * A copy's id depends only on the file and the user, so repeating the copy, even on another device,
 * takes no more storage. The file's key makes the id impossible to guess.
 */
async function deriveCopyId(host: FeatureHost, { key, hash }: ParsedReference): Promise<string> {
  const uploader = host.waypost.userId ?? host.self.id
  const input = `waypost attachment copy ${toBase64url(key)} ${toBase64url(hash)} ${uploader}`
  const digest = await host.suite.hash.sha256(utf8(input))

  return toBase64url(digest.subarray(0, ATTACHMENT_ID_BYTES))
}
