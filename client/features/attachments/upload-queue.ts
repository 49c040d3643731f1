// Keeps files on this device until they can be uploaded, so that they survive an outage and a
// reload. A file is encrypted when it is added, so its reference is known before the upload, and
// this device can already download it.
//
// Each document has a queue, which all tabs of a device share.

import { hasErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { chunkCount } from '../../../protocol/features/attachments/limits.ts'
import type { AttachmentAddress } from '../../../protocol/features/attachments/reference.ts'
import {
  type BaseWaypost,
  DETACHED_FILE_MARK,
  type FeatureHost,
  getFeatureHost,
  oncePer,
  QUEUED_FILES_FOLDER,
  type Storage,
} from '../../host/index.ts'
import type { Attachment } from './api.ts'
import { evictChunks } from './chunk-cache.ts'
import { type FileSealer, uploadChunks } from './chunk-upload.ts'
import { type OwningDocument, withinLimits } from './requests.ts'

export interface QueuedFile {
  /** The end of its storage key. It changes when the file is detached. */
  readonly id: string
  readonly attachment: Attachment
  /** True if the file's content is gone, and only its removal is left to be sent. */
  readonly isDetached: boolean
}

// Our CBOR functions work on a sequence of values. 'message' names the value in error messages.
const encodeEntry = (entry: QueuedFile) => encodeCbor([entry], 'message')
const decodeEntry = (bytes: Uint8Array) => decodeCbor(bytes)[0] as QueuedFile

const queueFolder = (documentId: string) => `${QUEUED_FILES_FOLDER}${documentId}/`
const chunkKey = (attachmentId: string, index: number) => `queued-chunks/${attachmentId}/${index}`

/**
 * The indexes of the chunks that the edge has of each interrupted upload, by attachment id. Without
 * them, a slow link that often breaks would send the same chunks for ever.
 */
const getStoredChunks = oncePer((_: FeatureHost) => new Map<string, Set<number>>())

/** Resolves to undefined unless the attachment is waiting in a queue of this device. */
export function readQueuedChunk(
  storage: Storage,
  attachmentId: string,
  index: number,
): Promise<Uint8Array | undefined> {
  return storage.get(chunkKey(attachmentId, index))
}

/** True if this device has detached the queued file, and has yet to tell the edge. */
export async function isDetachedHere(
  storage: Storage,
  { id, document }: AttachmentAddress,
): Promise<boolean> {
  if (document === undefined) {
    return false
  }

  return (await storage.get(queueFolder(document) + DETACHED_FILE_MARK + id)) !== undefined
}

export class UploadQueue {
  readonly #host: FeatureHost
  readonly #folder: string

  constructor(waypost: BaseWaypost, documentId: string) {
    this.#host = getFeatureHost(waypost, 'attachments')
    this.#folder = queueFolder(documentId)
  }

  /** Stores the whole file in one commit. */
  async add(sealer: FileSealer): Promise<QueuedFile> {
    const { id } = sealer.address
    const changes = new Map<string, Uint8Array>()
    const attachment = await sealer.seal((index, sealed) =>
      changes.set(chunkKey(id, index), sealed),
    )

    const entry = { id, attachment, isDetached: false }
    changes.set(this.#folder + id, encodeEntry(entry))
    await this.#host.storage.commit(changes)

    return entry
  }

  /** Resolves to the files in no particular order. */
  async list(): Promise<QueuedFile[]> {
    const stored = await this.#host.storage.list(this.#folder)
    return stored.map(([, bytes]) => decodeEntry(bytes))
  }

  /** It is safe to repeat an upload, because the edge ignores a chunk that it already has. */
  async upload(
    { attachment }: QueuedFile,
    document: OwningDocument,
    signal: AbortSignal,
    onChunkSent: () => void,
  ): Promise<void> {
    const host = this.#host
    const { id, size } = attachment
    const storedChunks = getStoredChunks(host).get(id) ?? new Set()
    getStoredChunks(host).set(id, storedChunks)

    const onChunkStored = (_fraction: number, index: number) => {
      storedChunks.add(index)
      onChunkSent()
    }

    const sendChunks = (limitedSignal: AbortSignal) => {
      const upload = { address: attachment, size, document, signal: limitedSignal, onChunkStored }

      return uploadChunks(host, upload, async (send) => {
        for (let index = chunkCount(size) - 1; index >= 0; index--) {
          if (!storedChunks.has(index)) {
            await send(index, await this.#readChunk(id, index))
          }
        }
      })
    }

    try {
      await withinLimits(host, 'upload', { signal }, sendChunks)
    } catch (error) {
      // The edge deletes an unfinished upload after a day, so we may have to start again.
      if (!hasErrorCode(error, 'not-found')) {
        throw error
      }

      storedChunks.clear()
      await withinLimits(host, 'upload', { signal }, sendChunks)
    }
  }

  /**
   * Deletes the copy that a download has made of the file. Call this before removing the file,
   * because the cache knows a chunk only by the hash of its content.
   */
  async evictFromCache({ attachment }: QueuedFile): Promise<void> {
    const { suite, storage } = this.#host
    const hashes: Uint8Array[] = []

    for (let index = 0; index < chunkCount(attachment.size); index++) {
      const sealed = await readQueuedChunk(storage, attachment.id, index)
      if (sealed !== undefined) {
        hashes.push(await suite.hash.sha256(sealed))
      }
    }

    await evictChunks(storage, hashes)
  }

  remove(entry: QueuedFile): Promise<void> {
    return this.#host.storage.commit(this.#prepareRemoval(entry))
  }

  /**
   * Deletes the file's content, and keeps its reference under a key that `signOut()` recognizes.
   */
  markDetached(entry: QueuedFile): Promise<void> {
    const id = DETACHED_FILE_MARK + entry.attachment.id
    const changes = this.#prepareRemoval(entry)
    changes.set(this.#folder + id, encodeEntry({ ...entry, id, isDetached: true }))

    return this.#host.storage.commit(changes)
  }

  async #readChunk(attachmentId: string, index: number): Promise<Uint8Array> {
    const sealed = await readQueuedChunk(this.#host.storage, attachmentId, index)
    if (sealed === undefined) {
      throw new WaypostError('damaged', 'this device has lost a file before its upload', {
        hint: 'Attach the file again.',
      })
    }

    return sealed
  }

  #prepareRemoval({ id, attachment }: QueuedFile): Map<string, Uint8Array | undefined> {
    getStoredChunks(this.#host).delete(attachment.id)

    const deletions = new Map([[this.#folder + id, undefined]])
    for (let index = 0; index < chunkCount(attachment.size); index++) {
      deletions.set(chunkKey(attachment.id, index), undefined)
    }

    return deletions
  }
}
