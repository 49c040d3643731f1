// Implements a document's `attach()` and `detach()`, and uploads the files that were attached while
// the edge was out of reach. Those wait in an upload queue on this device.
//
// A file leaves the queue only when the edge has it, or when the application gives it up. If the
// edge refuses it or its upload keeps failing, it stays, and that becomes the document's `error`.
// All tabs work on the same queue, with a lock for each file, and tell each other whenever they
// have changed it.
//
// A queued file that is detached offline or discarded is deleted at once, but leaves an entry
// behind until we have told the edge. The edge may have some or all of the file, and others may be
// waiting for it, because its reference travels separately, in an edit or a message.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted, SerialQueue } from '../../protocol/core/base/promises.ts'
import type {
  Attachment,
  AttachmentCallOptions,
  AttachmentTransferOptions,
  FileSealer,
  QueuedFile,
} from '../attachments/index.ts'
import {
  documentIdInKey,
  type FeatureHost,
  getFeatureHost,
  loadCode,
  QUEUED_FILES_FOLDER,
  type Storage,
} from '../core/index.ts'
import { openTabChannel, withTabLock } from '../core/internals.ts'
import type { Role } from './api.ts'
import type { AttachingDocument } from './attachments.ts'
import {
  createRetryingTask,
  isInterruption,
  QUIET_FAILURES_MAX,
  REFUSAL_PAUSE_MS,
} from './retrying-task.ts'
import { queueFolder } from './storage-keys.ts'

const ACTIVITY = 'uploading attached files'

interface Stall {
  readonly entryId: string
  readonly failureCount: number
  /** Set once the failures are too many for an ordinary outage. */
  readonly error: WaypostError | undefined
}

export const loadAttachments = () => loadCode(() => import('./attachments.ts'))

function queueStorage({ waypost }: FeatureHost): Storage {
  return getFeatureHost(waypost, 'attachments').storage
}

/** A quota may come with a time to try again, but that can be a day away, so it counts too. */
function isRefusal(error: unknown): error is WaypostError {
  return error instanceof WaypostError && (error.code === 'quota' || !isInterruption(error))
}

function uploadError(entry: QueuedFile, cause: WaypostError): WaypostError {
  const { id, name } = entry.attachment
  const { isDetached } = entry
  const outcome = isDetached ? 'detached at the edge' : 'uploaded'
  const problem = `the file '${name}' was not ${outcome}: ${cause.message}`
  const hint = isDetached
    ? 'This device will try again. `discardUnsent()` gives that up.'
    : 'It waits on this device. `detach()` or `discardUnsent()` gives it up.'

  return Object.assign(new WaypostError(cause.code, problem, { cause, hint }), { attachmentId: id })
}

export async function hasQueuedFiles(host: FeatureHost, documentId: string): Promise<boolean> {
  const stored = await queueStorage(host).list(queueFolder(documentId), { limit: 1 })
  return stored.length > 0
}

/** Loads the code for attachments only if the document has queued files. */
async function listQueuedFiles(host: FeatureHost, documentId: string): Promise<QueuedFile[]> {
  if (!(await hasQueuedFiles(host, documentId))) {
    return []
  }

  const { UploadQueue } = await loadAttachments()
  return new UploadQueue(host.waypost, documentId).list()
}

export async function listDocumentsWithQueuedFiles(host: FeatureHost): Promise<string[]> {
  const stored = await queueStorage(host).list(QUEUED_FILES_FOLDER)
  return stored.map(([key]) => documentIdInKey(key))
}

export async function deleteQueuedFiles(host: FeatureHost, documentId: string): Promise<void> {
  for (const entry of await listQueuedFiles(host, documentId)) {
    const { UploadQueue } = await loadAttachments()
    await new UploadQueue(host.waypost, documentId).remove(entry)
  }
}

export class QueuedFiles {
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
  /** The file whose upload has been interrupted, and how often since its last progress. */
  #stall: Stall | undefined
  /** The number of files that we are uploading, or whose upload by another tab we wait for. */
  #uploadCount = 0
  /** Stops each of our running uploads, by the id of its entry, when that leaves the queue. */
  readonly #uploads = new Map<string, AbortController>()
  #pauseTimer: ReturnType<typeof setTimeout> | undefined

  /** Reads the queue again, and uploads its files if the document is connected. */
  readonly #requestUpload: () => void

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
    this.#requestUpload = createRetryingTask(host, ACTIVITY, signal, () => this.#uploadAll())

    signal.addEventListener('abort', () => clearTimeout(this.#pauseTimer))
  }

  /** Resolves when `saved` counts the files that wait on this device, and keeps uploading them. */
  start(): Promise<void> {
    const document = this.#document
    let connectedRole: Role | undefined

    // A reconnection or a new role may be what the files have been waiting for.
    document.on('status', () => {
      const roleBefore = connectedRole
      connectedRole = document.synced ? document.role : undefined

      if (connectedRole !== undefined && connectedRole !== roleBefore) {
        this.#requestUpload()
      }
    })

    const channel = this.#openChannel()
    channel?.addEventListener('message', () => {
      this.#read().catch(this.#host.report.failure(ACTIVITY))
    })
    this.#signal.addEventListener('abort', () => channel?.close())

    return this.#read()
  }

  retryRefused(): void {
    if (this.#refusals.size > 0) {
      this.#requestUpload()
    }
  }

  // ---- other tabs -------------------------------------------------------------------------------

  /** The listeners of all tabs hear this, including our own. */
  #announceChange(): void {
    const channel = this.#openChannel()
    channel?.postMessage('')
    channel?.close()
  }

  #openChannel(): BroadcastChannel | undefined {
    const { network, id } = this.#host.self
    return openTabChannel(`waypost queued files ${network} ${id} ${this.#document.id}`)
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
    return firstRefusal ?? this.#stall?.error
  }

  /** True while an upload is under way that has not failed since its last progress. */
  get isUploading(): boolean {
    return this.#uploadCount > 0 && this.#stall === undefined
  }

  get #isWriter(): boolean {
    const { role } = this.#document
    return role !== undefined && role !== 'read'
  }

  /** Finds out which files are waiting. This needs no further code, so opening can wait for it. */
  #read(): Promise<void> {
    return this.#readings.run(async () => {
      const folder = queueFolder(this.#document.id)
      const stored = await queueStorage(this.#host).list(folder)
      const knownIds = this.#entryIds
      this.#entryIds = stored.map(([key]) => key.slice(folder.length))

      // Every tab tries to upload a new file, because the one that has added it may close.
      if (this.#entryIds.some((id) => !knownIds.includes(id))) {
        this.#requestUpload()
      }

      for (const [id, upload] of this.#uploads) {
        if (!this.#entryIds.includes(id)) {
          upload.abort()
        }
      }

      for (const id of this.#refusals.keys()) {
        if (!this.#entryIds.includes(id)) {
          this.#refusals.delete(id)
        }
      }

      if (this.#stall !== undefined && !this.#entryIds.includes(this.#stall.entryId)) {
        this.#stall = undefined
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
      const entry = await this.#findEntry(file)
      if (entry?.isDetached) {
        throw new WaypostError('not-found', 'attach: the file was detached before its upload', {
          hint: 'Attach the file itself again.',
        })
      }

      return entry !== undefined ? file : attachReference(waypost, file, options, owner)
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
    const detachNow: typeof owner.asWriter = (signal, send) =>
      this.#withLock(entry, signal, async () => {
        await owner.asWriter(signal, send)
        await this.#removeForGood(entry)
      })

    // This takes no lock, because an upload holds it while it waits for the end of the outage.
    const detachLater = () => this.#markDetached(entry)

    const isOfflineWriter = !this.#document.synced && this.#isWriter
    const asWriter = isOfflineWriter ? detachLater : detachNow

    await remove(waypost, attachment, options, { ...owner, asWriter })
    await this.#read()
  }

  /** Deletes all queued files, and has the edge told about them later if that is possible. */
  async discard(): Promise<void> {
    for (const entry of await listQueuedFiles(this.#host, this.#document.id)) {
      // The application must have a way out of an error that never ends.
      const error = this.#refusals.get(entry.id) ?? this.#findStall(entry)?.error
      const hasFailedToDetach = entry.isDetached && error !== undefined
      const canTellEdge = this.#isWriter && !hasFailedToDetach

      await (canTellEdge ? this.#markDetached(entry) : this.#removeForGood(entry))
    }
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
    const entry = await queue.add(sealer)

    await this.#readings.run(async () => {
      this.#entryIds = [...this.#entryIds, entry.id]
    })

    // The call has rejected meanwhile, so nobody would ever get the file's reference.
    if (signal.aborted) {
      await queue.remove(entry)
    }

    this.#onChange()
    this.#announceChange()
    this.#requestUpload()
    return entry.attachment
  }

  async #markDetached(entry: QueuedFile): Promise<void> {
    const queue = await this.#openQueue()
    await queue.evictFromCache(entry)
    await queue.markDetached(entry)
    this.#announceChange()
  }

  async #removeForGood(entry: QueuedFile): Promise<void> {
    const queue = await this.#openQueue()
    await queue.evictFromCache(entry)
    await this.#remove(entry)
  }

  async #remove(entry: QueuedFile): Promise<void> {
    const queue = await this.#openQueue()
    await queue.remove(entry)
    this.#announceChange()
  }

  /** The attachment comes from the application, and has not been validated yet. */
  async #findEntry(attachment: Attachment | undefined): Promise<QueuedFile | undefined> {
    if (attachment?.document !== this.#document.id) {
      return undefined
    }

    const entries = await listQueuedFiles(this.#host, this.#document.id)
    return entries.find((entry) => entry.attachment.id === attachment.id)
  }

  // ---- uploading --------------------------------------------------------------------------------

  async #uploadAll(): Promise<void> {
    await this.#read()

    if (this.#document.synced && !this.isEmpty) {
      await this.#uploadEach()
    }
  }

  /** Rejects during an outage, but only records a refusal, so that the other files get a turn. */
  async #uploadEach(): Promise<void> {
    const queue = await this.#openQueue()

    for (const entry of await queue.list()) {
      this.#uploadCount += 1

      try {
        await this.#withLock(entry, this.#signal, (signal) => this.#upload(entry, signal))
      } catch (error) {
        this.#signal.throwIfAborted()

        if (!isRefusal(error)) {
          this.#recordInterruption(entry, error)
          throw error
        }

        this.#recordRefusal(entry, error)
      } finally {
        this.#uploadCount -= 1
      }
    }

    await this.#read()
  }

  async #upload(entry: QueuedFile, signal: AbortSignal): Promise<void> {
    // While we waited for the lock, the file may have been uploaded or detached.
    await this.#read()
    if (!this.#entryIds.includes(entry.id)) {
      return
    }

    const upload = new AbortController()
    this.#uploads.set(entry.id, upload)

    try {
      await this.#send(entry, AbortSignal.any([signal, upload.signal]))
      await this.#remove(entry)
    } catch (error) {
      // The upload of a file that has been detached meanwhile is meant to fail.
      await this.#read()
      if (this.#entryIds.includes(entry.id)) {
        throw error
      }
    } finally {
      this.#uploads.delete(entry.id)
    }
  }

  async #send(entry: QueuedFile, signal: AbortSignal): Promise<void> {
    const { remove, toOwningDocument } = await loadAttachments()
    const owner = toOwningDocument(this.#document)

    if (entry.isDetached) {
      return remove(this.#host.waypost, entry.attachment, { signal }, owner)
    }

    const queue = await this.#openQueue()
    await queue.upload(entry, owner, signal, () => {
      if (this.#stall !== undefined) {
        this.#stall = undefined
        this.#onChange()
      }
    })
  }

  #findStall(entry: QueuedFile): Stall | undefined {
    return this.#stall?.entryId === entry.id ? this.#stall : undefined
  }

  #recordInterruption(entry: QueuedFile, cause: unknown): void {
    const earlier = this.#findStall(entry)
    const failureCount = (earlier?.failureCount ?? 0) + 1
    const mustReport = failureCount > QUIET_FAILURES_MAX && cause instanceof WaypostError
    const error = earlier?.error ?? (mustReport ? uploadError(entry, cause) : undefined)

    this.#stall = { entryId: entry.id, failureCount, error }
    this.#onChange()
  }

  #recordRefusal(entry: QueuedFile, cause: WaypostError): void {
    if (this.#stall?.entryId === entry.id) {
      this.#stall = undefined
    }

    // Like a document's other errors, this stays the same object for as long as the problem lasts.
    if (this.#refusals.get(entry.id)?.code !== cause.code) {
      this.#refusals.set(entry.id, uploadError(entry, cause))
    }

    clearTimeout(this.#pauseTimer)
    this.#pauseTimer = setTimeout(this.#requestUpload, REFUSAL_PAUSE_MS)
  }

  #withLock(
    entry: QueuedFile,
    signal: AbortSignal,
    work: (signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    return withTabLock(this.#host, `${ACTIVITY} ${entry.attachment.id}`, signal, work)
  }

  async #openQueue() {
    const { UploadQueue } = await loadAttachments()
    return new UploadQueue(this.#host.waypost, this.#document.id)
  }
}
