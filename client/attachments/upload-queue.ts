// Keeps files on this device until they can be uploaded, so that they survive an outage and a
// reload. A file is encrypted when it is added, so its reference is known before the upload, and
// this device can already download it.
//
// An *entry* is a group of files with a *note*, in which the queue's owner says what they are for.
// Each mail history and each document has a queue, which all tabs of a device share.

import { chunkCount } from '../../protocol/attachments/layout.ts'
import { ATTACHMENT_TTL_MAX_MS } from '../../protocol/attachments/limits.ts'
import type { AttachmentAddress } from '../../protocol/attachments/reference.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { hasErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import {
  DETACHED_FILE_MARK,
  type FeatureHost,
  getFeatureHost,
  oncePer,
  QUEUED_FILES_FOLDER,
  type Storage,
  type Waypost,
} from '../core/index.ts'
import type { Attachment } from './api.ts'
import { withinLimits } from './call-limits.ts'
import { evictChunks } from './chunk-cache.ts'
import { type OwningDocument, sendChange } from './owning-document.ts'
import { chunkUpload } from './requests.ts'
import type { FileSealer } from './sealing.ts'

export interface QueueEntry<Note> {
  readonly id: string
  readonly attachments: readonly Attachment[]
  readonly note: Note
}

const ENTRY_ID_BYTES = 16

// Our CBOR functions work on a sequence of values. 'message' names the value in error messages.
const encodeEntry = (entry: QueueEntry<unknown>) => encodeCbor([entry], 'message')
const decodeEntry = <Note>(bytes: Uint8Array) => decodeCbor(bytes)[0] as QueueEntry<Note>

const chunkKey = (attachmentId: string, index: number) => `queued-chunks/${attachmentId}/${index}`

/**
 * The index of the chunk at which each interrupted upload goes on, by attachment id. Without it, a
 * slow link that often breaks would send the same chunks for ever.
 */
const getResumePoints = oncePer((_: FeatureHost) => new Map<string, number>())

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

  const stored = await storage.list(`${QUEUED_FILES_FOLDER}${document}/`)
  const detached = stored
    .map(([, bytes]) => decodeEntry(bytes))
    .filter((entry) => entry.id.startsWith(DETACHED_FILE_MARK))
    .flatMap((entry) => entry.attachments)

  return detached.some((attachment) => attachment.id === id)
}

export class UploadQueue<Note> {
  readonly #host: FeatureHost
  readonly #folder: string
  readonly #document: OwningDocument | undefined

  /**
   * `folder` must be inside one that `signOut()` searches for unsent work. Without a `document`,
   * the files become attachments that expire as late as possible.
   */
  constructor(waypost: Waypost, folder: string, document?: OwningDocument) {
    this.#host = getFeatureHost(waypost, 'attachments')
    this.#folder = folder
    this.#document = document
  }

  /** Stores the files and the note in one commit. `createNote` gets each file's reference. */
  async add(
    sealers: readonly FileSealer[],
    createNote: (references: ReadonlyMap<Blob, Attachment>) => Note | Promise<Note>,
  ): Promise<QueueEntry<Note>> {
    const { suite, storage } = this.#host
    const changes = new Map<string, Uint8Array>()
    const references = new Map<Blob, Attachment>()

    for (const sealer of sealers) {
      const addChunk = (index: number, sealed: Uint8Array) =>
        changes.set(chunkKey(sealer.address.id, index), sealed)

      references.set(sealer.file, await sealer.seal(addChunk))
    }

    const attachments = [...references.values()]
    const entryId = toBase64url(suite.random(ENTRY_ID_BYTES))
    const entry = { id: entryId, attachments, note: await createNote(references) }
    changes.set(this.#folder + entryId, encodeEntry(entry))
    await storage.commit(changes)

    return entry
  }

  /** Resolves to the entries in no particular order. */
  async list(): Promise<QueueEntry<Note>[]> {
    const stored = await this.#host.storage.list(this.#folder)
    return stored.map(([, bytes]) => decodeEntry<Note>(bytes))
  }

  /**
   * Uploads the entry's files. It is safe to repeat, because the edge ignores a chunk that it
   * already has. `onProgress` gets 0 at the start, and is then called after each chunk.
   */
  async upload(
    { attachments }: QueueEntry<Note>,
    signal: AbortSignal,
    onProgress: (fraction: number) => void,
  ): Promise<void> {
    const totalChunks = attachments.reduce((sum, { size }) => sum + chunkCount(size), 0)
    const resumePoints = getResumePoints(this.#host)
    let chunksUpToFileEnd = 0

    onProgress(0)
    for (const attachment of attachments) {
      chunksUpToFileEnd += chunkCount(attachment.size)
      const onSent = (index: number) => onProgress((chunksUpToFileEnd - index) / totalChunks)
      const uploadFile = () =>
        withinLimits(this.#host, 'upload', { signal }, (limitedSignal) =>
          this.#uploadFile(attachment, limitedSignal, onSent),
        )

      try {
        await uploadFile()
      } catch (error) {
        // The edge deletes an unfinished upload after a day, so we may have to start again.
        const mustRestart = hasErrorCode(error, 'not-found') && resumePoints.delete(attachment.id)
        if (!mustRestart) {
          throw error
        }

        await uploadFile()
      }
    }
  }

  /**
   * Deletes the copies that downloads have made of the entry's files. Call this before removing the
   * entry, because the cache knows a chunk only by the hash of its content.
   */
  async evictFromCache({ attachments }: QueueEntry<Note>): Promise<void> {
    const { suite, storage } = this.#host
    const hashes: Uint8Array[] = []

    for (const { id, size } of attachments) {
      for (let index = 0; index < chunkCount(size); index++) {
        const sealed = await readQueuedChunk(storage, id, index)
        if (sealed !== undefined) {
          hashes.push(await suite.hash.sha256(sealed))
        }
      }
    }

    await evictChunks(storage, hashes)
  }

  remove(entry: QueueEntry<Note>): Promise<void> {
    return this.#host.storage.commit(this.#prepareRemoval(entry))
  }

  /**
   * Removes the entry and its files, and adds one that has only their references and this note. Its
   * id starts with `mark`, so that it can be recognized by its storage key alone.
   */
  replaceWithNote(entry: QueueEntry<Note>, note: Note, mark: string): Promise<void> {
    const { suite, storage } = this.#host
    const id = mark + toBase64url(suite.random(ENTRY_ID_BYTES))
    const changes = this.#prepareRemoval(entry)
    changes.set(this.#folder + id, encodeEntry({ ...entry, id, note }))

    return storage.commit(changes)
  }

  #prepareRemoval({ id, attachments }: QueueEntry<Note>): Map<string, Uint8Array | undefined> {
    const deletions = new Map([[this.#folder + id, undefined]])
    for (const attachment of attachments) {
      getResumePoints(this.#host).delete(attachment.id)

      for (let index = 0; index < chunkCount(attachment.size); index++) {
        deletions.set(chunkKey(attachment.id, index), undefined)
      }
    }

    return deletions
  }

  async #uploadFile(
    attachment: Attachment,
    signal: AbortSignal,
    onSent: (index: number) => void,
  ): Promise<void> {
    const { id, size } = attachment
    const ttlMs = this.#document === undefined ? ATTACHMENT_TTL_MAX_MS : undefined
    const target = { address: attachment, size, ttlMs, signal }
    const resumePoints = getResumePoints(this.#host)

    // The edge expects the last chunk of a file first.
    for (let index = resumePoints.get(id) ?? chunkCount(size) - 1; index >= 0; index--) {
      resumePoints.set(id, index)

      const sealed = await readQueuedChunk(this.#host.storage, id, index)
      if (sealed === undefined) {
        throw new WaypostError('damaged', 'this device has lost a file before its upload', {
          hint: 'Send the file again.',
        })
      }

      await sendChange(this.#host, chunkUpload(target, index, sealed), this.#document)
      onSent(index)
    }
  }
}
