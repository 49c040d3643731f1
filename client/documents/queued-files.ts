// Implements a document's `attach()` and `detach()`, and uploads the files that were attached while
// the edge was out of reach. Those wait in an upload queue on this device, as a mail history's do.
//
// A file leaves the queue only when the edge has it, or when the application gives it up. If the
// edge refuses it, it stays, and the refusal becomes the document's `error`. All tabs work on the
// same queue, with a lock for each file.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted, SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type {
  Attachment,
  AttachmentCallOptions,
  AttachmentTransferOptions,
  FileSealer,
  QueueEntry,
} from '../attachments/index.ts'
import {
  type FeatureHost,
  getFeatureHost,
  loadCode,
  QUEUED_FILES_FOLDER,
  type Storage,
} from '../core/index.ts'
import type { AttachingDocument } from './attachments.ts'
import { createRetryingTask, isInterruption } from './retrying-task.ts'
import { documentIdInKey, queueFolder } from './storage-keys.ts'

/** How long we leave refused files alone, unless the document reconnects or `sync()` is called. */
const REFUSAL_PAUSE_MS = HOUR_MS
const ACTIVITY = 'uploading attached files'

/** Each entry of a document's queue has one file, and needs no note. */
type QueuedFile = QueueEntry<null>

export const loadAttachments = () => loadCode(() => import('./attachments.ts'))

const fileOf = ({ attachments }: QueuedFile) => attachments[0] as Attachment

function queueStorage({ waypost }: FeatureHost): Storage {
  return getFeatureHost(waypost, 'attachments').storage
}

/** Loads the code for attachments only if the document has queued files. */
async function listQueuedFiles(host: FeatureHost, documentId: string): Promise<QueuedFile[]> {
  const folder = queueFolder(documentId)
  const stored = await queueStorage(host).list(folder, { limit: 1 })
  if (stored.length === 0) {
    return []
  }

  const { UploadQueue } = await loadAttachments()
  return new UploadQueue<null>(host.waypost, folder).list()
}

export async function listDocumentsWithQueuedFiles(host: FeatureHost): Promise<string[]> {
  const stored = await queueStorage(host).list(QUEUED_FILES_FOLDER)
  return stored.map(([key]) => documentIdInKey(key))
}

export async function deleteQueuedFiles(host: FeatureHost, documentId: string): Promise<void> {
  for (const entry of await listQueuedFiles(host, documentId)) {
    const { UploadQueue } = await loadAttachments()
    await new UploadQueue<null>(host.waypost, queueFolder(documentId)).remove(entry)
  }
}

export class QueuedFiles {
  /** Grows with every chunk that this tab uploads from the queue. */
  progress = 0
  readonly #host: FeatureHost
  readonly #document: AttachingDocument
  /** Aborted once the document has closed. */
  readonly #signal: AbortSignal
  readonly #onChange: () => void
  /** Keeps an older reading of the queue from replacing a newer one. */
  readonly #readings = new SerialQueue()
  /** The ids of the queue's entries when we last read it. */
  #entryIds: readonly string[] = []
  /** Why the last upload of a file has failed, by the id of its entry. */
  readonly #refusals = new Map<string, WaypostError>()
  #pauseTimer: ReturnType<typeof setTimeout> | undefined

  /** Reads the queue again, and uploads its files if the document is connected. */
  readonly requestUpload: () => void

  constructor(
    host: FeatureHost,
    document: AttachingDocument,
    signal: AbortSignal,
    onChange: () => void,
  ) {
    this.#host = host
    this.#document = document
    this.#signal = signal
    this.#onChange = onChange
    this.requestUpload = createRetryingTask(host, ACTIVITY, signal, () => this.#uploadAll())

    signal.addEventListener('abort', () => clearTimeout(this.#pauseTimer))
  }

  // ---- state ------------------------------------------------------------------------------------

  get isEmpty(): boolean {
    return this.#entryIds.length === 0
  }

  /** True if there are files, and none of them is worth waiting for. */
  get areAllRefused(): boolean {
    return !this.isEmpty && this.#entryIds.every((id) => this.#refusals.has(id))
  }

  get error(): WaypostError | undefined {
    const [firstRefusal] = this.#refusals.values()
    return firstRefusal
  }

  /** Finds out which files are waiting. This needs no further code, so opening can wait for it. */
  read(): Promise<void> {
    return this.#readings.run(async () => {
      const folder = queueFolder(this.#document.id)
      const stored = await queueStorage(this.#host).list(folder)
      this.#entryIds = stored.map(([key]) => key.slice(folder.length))

      for (const id of this.#refusals.keys()) {
        if (!this.#entryIds.includes(id)) {
          this.#refusals.delete(id)
        }
      }

      this.#onChange()
    })
  }

  // ---- the application's calls ------------------------------------------------------------------

  async attach(file: Blob | Attachment, options?: AttachmentTransferOptions): Promise<Attachment> {
    const { attachFile, attachReference, toOwningDocument } = await loadAttachments()
    const { waypost, self } = this.#host
    const owner = toOwningDocument(this.#document)

    if (!(file instanceof Blob)) {
      const isQueued = (await this.#findEntry(file)) !== undefined
      return isQueued ? file : attachReference(waypost, file, options, owner)
    }

    // A temporary identity stores nothing on disk, and a former member could never upload the file.
    const canQueue = self.isPersistent && this.#document.role !== undefined
    const enqueue = (sealer: FileSealer, signal: AbortSignal) => this.#enqueue(sealer, signal)
    return attachFile(waypost, file, options, owner, canQueue ? enqueue : undefined)
  }

  async detach(attachment: Attachment, options?: AttachmentCallOptions): Promise<void> {
    const { remove, toOwningDocument } = await loadAttachments()
    const { waypost } = this.#host
    const owner = toOwningDocument(this.#document)

    const entry = await this.#findEntry(attachment)
    if (entry === undefined) {
      return remove(waypost, attachment, options, owner)
    }

    // The edge may have even a queued file, if its answer was lost. And an upload that finished
    // after our request would attach the file again, so we make that request under the file's lock.
    const asWriter: typeof owner.asWriter = (signal, send) =>
      this.#withLock(entry, signal, async () => {
        await owner.asWriter(signal, send)
        await (await this.#openQueue()).remove(entry)
      })

    await remove(waypost, attachment, options, { ...owner, asWriter })
    await this.read()
  }

  /** Resolves when the edge has the files that are waiting now, and rejects if it refuses one. */
  async flush(signal: AbortSignal): Promise<void> {
    if (this.isEmpty) {
      return
    }

    await orAborted(this.#uploadEach(), signal)
    if (this.error !== undefined) {
      throw this.error
    }
  }

  async #enqueue(sealer: FileSealer, signal: AbortSignal): Promise<Attachment> {
    const queue = await this.#openQueue()
    const entry = await queue.add([sealer], () => null)

    await this.#readings.run(async () => {
      this.#entryIds = [...this.#entryIds, entry.id]
    })

    // The call has rejected meanwhile, so nobody would ever get the file's reference.
    if (signal.aborted) {
      await queue.remove(entry)
    }

    this.#onChange()
    this.requestUpload()
    return fileOf(entry)
  }

  /** The attachment comes from the application, and has not been validated yet. */
  async #findEntry(attachment: Attachment | undefined): Promise<QueuedFile | undefined> {
    const entries = await listQueuedFiles(this.#host, this.#document.id)
    return entries.find((entry) => fileOf(entry).id === attachment?.id)
  }

  // ---- uploading --------------------------------------------------------------------------------

  async #uploadAll(): Promise<void> {
    await this.read()

    if (this.#document.synced && !this.isEmpty) {
      await this.#uploadEach()
    }
  }

  /** Rejects during an outage, but only records a refusal, so that the other files get a turn. */
  async #uploadEach(): Promise<void> {
    const queue = await this.#openQueue()

    for (const entry of await queue.list()) {
      try {
        await this.#withLock(entry, this.#signal, () => this.#upload(entry))
      } catch (error) {
        if (this.#signal.aborted || isInterruption(error) || !(error instanceof WaypostError)) {
          throw error
        }

        this.#recordRefusal(entry, error)
      }
    }

    await this.read()
  }

  async #upload(entry: QueuedFile): Promise<void> {
    // While we waited for the lock, the file may have been uploaded or detached.
    await this.read()
    if (!this.#entryIds.includes(entry.id)) {
      return
    }

    const queue = await this.#openQueue()
    await queue.upload(entry, this.#signal, (fraction) => {
      if (fraction > 0) {
        this.progress += 1
      }
    })
    await queue.remove(entry)
  }

  #recordRefusal(entry: QueuedFile, cause: WaypostError): void {
    const { id, name } = fileOf(entry)
    const problem = `the file '${name}' was not uploaded: ${cause.message}`

    // Like a document's other errors, this stays the same object for as long as the problem lasts.
    if (this.#refusals.get(entry.id)?.code !== cause.code) {
      const hint = 'It waits on this device. `detach()` or `discardUnsent()` gives it up.'
      const error = new WaypostError(cause.code, problem, { cause, hint })
      this.#refusals.set(entry.id, Object.assign(error, { attachmentId: id }))
    }

    clearTimeout(this.#pauseTimer)
    this.#pauseTimer = setTimeout(this.requestUpload, REFUSAL_PAUSE_MS)
  }

  async #withLock({ id }: QueuedFile, signal: AbortSignal, work: () => Promise<void>) {
    const unlock = await this.#host.storage.lock(`${ACTIVITY} ${id}`, { signal })
    await work().finally(unlock)
  }

  async #openQueue() {
    const { UploadQueue, toOwningDocument } = await loadAttachments()
    const folder = queueFolder(this.#document.id)
    return new UploadQueue<null>(this.#host.waypost, folder, toOwningDocument(this.#document))
  }
}
