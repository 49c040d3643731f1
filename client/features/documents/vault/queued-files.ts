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

import { backoffMs, QUOTA_RETRY_MS } from '../../../../protocol/core/base/backoff.ts'
import { type ErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { orAborted, SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../../../protocol/core/base/units.ts'
import { problemError } from '../../../../protocol/features/documents/problems.ts'
import type { SyncStatus } from '../../../../protocol/features/documents/sync-types.ts'
import {
  type CallOptions,
  type FeatureHost,
  getFeatureHost,
  type Listeners,
} from '../../../host/index.ts'
import {
  type Attachment,
  type AttachmentCallOptions,
  type AttachmentTransferOptions,
  attachFile,
  attachReference,
  createSealer,
  type FileSealer,
  type OwningDocument,
  type QueuedFile,
  remove,
  UploadQueue,
} from '../../attachments/index.ts'
import type { LocalVault } from './local-vault.ts'
import type { Membership } from './membership.ts'
import { queueFolder } from './storage-keys.ts'
import { withTabLock } from './with-tab-lock.ts'

const ACTIVITY = 'uploading attached files'

/** How long we leave a file alone that the edge has refused, unless a quota was the reason. */
const REFUSAL_PAUSE_MS = HOUR_MS

/**
 * The application is told about an upload that fails more often than this without progress. An
 * outage causes only one failure, because an attempt counts only if the document was connected when
 * it began.
 */
const QUIET_FAILURES_MAX = 2

const RETRY_BASE_MS = 1_000
const RETRY_MAX_MS = 60_000

const INTERRUPTIONS: readonly ErrorCode[] = [
  'edge-unreachable',
  'timeout',
  'rate-limited',
  'aborted',
  'closed',
  'signed-out',
]

/** What the files need from their vault. */
interface FileOwner {
  readonly id: string
  readonly host: FeatureHost
  readonly members: Membership
  readonly local: LocalVault
  readonly status: SyncStatus
  readonly events: Pick<Listeners<{ status(): void }>, 'add' | 'emit'>
  readonly signal: AbortSignal
  sync(options: CallOptions): Promise<void>
}

interface Stall {
  readonly entryId: string
  readonly failureCount: number
  /** Set once the failures are too many for an ordinary outage. */
  readonly error: WaypostError | undefined
}

/** True if the work was not refused, but cut short by an outage or by the end of the client. */
function isInterruption(error: unknown): boolean {
  const { code, retryAfterMs } = error as WaypostError
  return INTERRUPTIONS.includes(code) || retryAfterMs !== undefined
}

/** A quota comes with a time to try again, but it can last all day, so it counts too. */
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

/** Deletes these files if they are queued, for a user who can no longer tell the edge. */
export async function dropQueuedFiles(
  { waypost }: FeatureHost,
  vaultId: string,
  ids: readonly string[],
): Promise<void> {
  const queue = new UploadQueue(waypost, vaultId)

  for (const entry of (await queue.list()).filter(({ id }) => ids.includes(id))) {
    await queue.evictFromCache(entry)
    await queue.remove(entry)
  }
}

export class QueuedFiles {
  readonly #vault: FileOwner
  readonly #queue: UploadQueue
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

  /** Runs of `#uploadAll` never overlap. */
  readonly #runs = new SerialQueue()
  #failedRunCount = 0
  #retryTimer: ReturnType<typeof setTimeout> | undefined

  constructor(vault: FileOwner) {
    this.#vault = vault
    this.#queue = new UploadQueue(vault.host.waypost, vault.id)

    const findConnectedRole = () => (vault.status.isSynced ? vault.status.role : undefined)
    let connectedRole = findConnectedRole()

    // A reconnection or a new role may be what the files have been waiting for.
    vault.events.add('status', () => {
      const roleBefore = connectedRole
      connectedRole = findConnectedRole()

      if (connectedRole !== undefined && connectedRole !== roleBefore) {
        this.#requestUpload()
      }
    })

    vault.signal.addEventListener('abort', () => {
      clearTimeout(this.#pauseTimer)
      clearTimeout(this.#retryTimer)
    })
  }

  retryRefused(): void {
    if (this.#refusals.size > 0) {
      this.#requestUpload()
    }
  }

  // ---- state ------------------------------------------------------------------------------------

  /** True if there are files, and none of them is worth waiting for. */
  get areAllRefused(): boolean {
    return this.#entryIds.length > 0 && this.#entryIds.every((id) => this.#refusals.has(id))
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
    const { role } = this.#vault.status
    return role !== undefined && role !== 'read'
  }

  #reportChange(): void {
    const { local, events } = this.#vault

    local.hasQueuedFiles = this.#entryIds.length > 0
    local.onChange()
    events.emit('status')
  }

  /** Finds out which files are waiting. */
  refresh(): Promise<void> {
    return this.#readings.run(async () => {
      const folder = queueFolder(this.#vault.id)
      const stored = await getFeatureHost(this.#vault.host.waypost, 'attachments').storage.list(
        folder,
      )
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

      this.#reportChange()
    })
  }

  // ---- the application's calls ------------------------------------------------------------------

  async attach(file: Blob | Attachment, options?: AttachmentTransferOptions): Promise<Attachment> {
    const { waypost, self } = this.#vault.host
    const owner = this.#owner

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
    const canQueue = self.isPersistent && this.#vault.status.role !== undefined
    const enqueue = (sealer: FileSealer, signal: AbortSignal) => this.#enqueue(sealer, signal)
    return attachFile(waypost, file, options, owner, canQueue ? enqueue : undefined)
  }

  async detach(attachment: Attachment, options?: AttachmentCallOptions): Promise<void> {
    const { waypost } = this.#vault.host
    const owner = this.#owner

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

    const isOfflineWriter = !this.#vault.status.isSynced && this.#isWriter
    const asWriter = isOfflineWriter ? detachLater : detachNow

    await remove(waypost, attachment, options, { ...owner, asWriter })
    await this.refresh()
  }

  /** Deletes all queued files, and has the edge told about them later if that is possible. */
  async discard(): Promise<void> {
    for (const entry of await this.#queue.list()) {
      // The application must have a way out of an error that never ends.
      const error = this.#refusals.get(entry.id) ?? this.#findStall(entry)?.error
      const hasFailedToDetach = entry.isDetached && error !== undefined
      const canTellEdge = this.#isWriter && !hasFailedToDetach

      await (canTellEdge ? this.#markDetached(entry) : this.#removeForGood(entry))
    }
  }

  /** Deletes all queued files of a document that is being erased. */
  async deleteAll(): Promise<void> {
    for (const entry of await this.#queue.list()) {
      await this.#queue.remove(entry)
    }
  }

  /** Resolves when the edge has the files that are waiting now, and rejects if it refuses one. */
  async flush(signal: AbortSignal): Promise<void> {
    await orAborted(this.#uploadEach(), signal)
    if (this.error !== undefined) {
      throw this.error
    }
  }

  /** Stores a post's file on this device, so that its reference is known before its upload. */
  add(file: Blob): Promise<Attachment> {
    const { host, signal } = this.#vault
    return this.#enqueue(createSealer(host, file, this.#owner), signal)
  }

  /** Uploads those of these files that still wait, and resolves to the first refusal, if any. */
  async uploadOnly(ids: readonly string[]): Promise<WaypostError | undefined> {
    await this.#uploadEach(({ id }) => ids.includes(id))
    return ids.map((id) => this.#refusals.get(id)).find(Boolean)
  }

  async #enqueue(sealer: FileSealer, signal: AbortSignal): Promise<Attachment> {
    const entry = await this.#queue.add(sealer)

    await this.#readings.run(async () => {
      this.#entryIds = [...this.#entryIds, entry.id]
    })

    // The call has rejected meanwhile, so nobody would ever get the file's reference.
    if (signal.aborted) {
      await this.#queue.remove(entry)
    }

    this.#reportChange()
    this.#vault.local.tellTabs('files changed')
    this.#requestUpload()
    return entry.attachment
  }

  async #markDetached(entry: QueuedFile): Promise<void> {
    await this.#queue.evictFromCache(entry)
    await this.#queue.markDetached(entry)
    this.#vault.local.tellTabs('files changed')
  }

  async #removeForGood(entry: QueuedFile): Promise<void> {
    await this.#queue.evictFromCache(entry)
    await this.#remove(entry)
  }

  async #remove(entry: QueuedFile): Promise<void> {
    await this.#queue.remove(entry)
    this.#vault.local.tellTabs('files changed')
  }

  /** The attachment comes from the application, and has not been validated yet. */
  async #findEntry(attachment: Attachment | undefined): Promise<QueuedFile | undefined> {
    if (attachment?.document !== this.#vault.id) {
      return undefined
    }

    const entries = await this.#queue.list()
    return entries.find((entry) => entry.attachment.id === attachment.id)
  }

  // ---- uploading --------------------------------------------------------------------------------

  /** Reads the queue again, and uploads its files if the document is connected. */
  readonly #requestUpload = (): void => {
    const isAnotherWaiting = this.#runs.size > 1
    if (!isAnotherWaiting) {
      void this.#runs.run(() => this.#uploadAll())
    }
  }

  /** Tries again later if it fails. */
  async #uploadAll(): Promise<void> {
    const { host, signal } = this.#vault
    clearTimeout(this.#retryTimer)

    try {
      signal.throwIfAborted()
      await this.refresh()

      if (this.#vault.status.isSynced && this.#entryIds.length > 0) {
        await this.#uploadEach()
      }
      this.#failedRunCount = 0
    } catch (error) {
      if (signal.aborted) {
        return
      }
      if (!isInterruption(error)) {
        host.report.failure(ACTIVITY)(error)
      }

      const delayMs = backoffMs(this.#failedRunCount, RETRY_BASE_MS, RETRY_MAX_MS, Math.random)
      this.#failedRunCount += 1
      this.#retryTimer = setTimeout(this.#requestUpload, delayMs)
    }
  }

  /** Rejects during an outage, but only records a refusal, so that the other files get a turn. */
  async #uploadEach(isWanted = (_: QueuedFile) => true): Promise<void> {
    for (const entry of (await this.#queue.list()).filter(isWanted)) {
      this.#uploadCount += 1

      try {
        await this.#withLock(entry, this.#vault.signal, (signal) => this.#upload(entry, signal))
      } catch (error) {
        this.#vault.signal.throwIfAborted()

        if (!isRefusal(error)) {
          this.#recordInterruption(entry, error)
          throw error
        }

        this.#recordRefusal(entry, error)
      } finally {
        this.#uploadCount -= 1
      }
    }

    await this.refresh()
  }

  async #upload(entry: QueuedFile, signal: AbortSignal): Promise<void> {
    // While we waited for the lock, the file may have been uploaded or detached.
    await this.refresh()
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
      await this.refresh()
      if (this.#entryIds.includes(entry.id)) {
        throw error
      }
    } finally {
      this.#uploads.delete(entry.id)
    }
  }

  async #send(entry: QueuedFile, signal: AbortSignal): Promise<void> {
    const owner = this.#owner

    if (entry.isDetached) {
      return remove(this.#vault.host.waypost, entry.attachment, { signal }, owner)
    }

    await this.#queue.upload(entry, owner, signal, () => {
      if (this.#stall !== undefined) {
        this.#stall = undefined
        this.#reportChange()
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
    this.#reportChange()
  }

  #recordRefusal(entry: QueuedFile, cause: WaypostError): void {
    if (this.#stall?.entryId === entry.id) {
      this.#stall = undefined
    }

    // Like a document's other errors, this stays the same object for as long as the problem lasts.
    if (this.#refusals.get(entry.id)?.code !== cause.code) {
      this.#refusals.set(entry.id, uploadError(entry, cause))
    }

    const awaitsQuota = [...this.#refusals.values()].some(({ code }) => code === 'quota')
    const pauseMs = awaitsQuota ? QUOTA_RETRY_MS : REFUSAL_PAUSE_MS
    clearTimeout(this.#pauseTimer)
    this.#pauseTimer = setTimeout(this.#requestUpload, pauseMs)
  }

  #withLock(
    entry: QueuedFile,
    signal: AbortSignal,
    work: (signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    return withTabLock(this.#vault.host, `${ACTIVITY} ${entry.attachment.id}`, signal, work)
  }

  /** What the attachments feature needs from this document. */
  get #owner(): OwningDocument {
    const vault = this.#vault

    return {
      id: vault.id,
      room: vault.members.room?.name,
      async asWriter(signal, send) {
        if (vault.status.role === 'read') {
          throw problemError('read-only')
        }

        try {
          await send(vault.members.self.accessKey)
        } catch (error) {
          if (!(error instanceof WaypostError) || error.code !== 'not-allowed') {
            throw error
          }

          // The edge may not know a new document yet, or our key may just have been rotated.
          // Syncing fixes both, and otherwise rejects with the real cause, such as `removed`.
          await vault.sync({ signal })
          await send(vault.members.self.accessKey)
        }
      },
    }
  }
}
