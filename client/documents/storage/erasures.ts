// Erases this device's copies of deleted documents, and knows which ones it has erased.
//
// A stored copy has three parts: the *roster*, which is the signed list of members, the *log* of
// edits that the edge has stored, and the *pending* edits that the edge does not have yet.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type FeatureHost, wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { CatalogueNotes } from './catalogue-notes.ts'
import { deleteQueuedFiles, hasQueuedFiles } from './queued-files.ts'
import { FOLDERS } from './storage-keys.ts'
import type { StoredCopy } from './stored-copy.ts'
import { eraseStoredCopy } from './stored-documents.ts'

interface ErasureOptions {
  /** True if the application has asked for the deletion, or has given up its unsent edits. */
  readonly isRequested: boolean
  /** True if attached files wait on this device for their upload. */
  readonly hasFiles: boolean
}

export class Erasures {
  readonly #host: FeatureHost
  /** Records each deletion in the user's list of documents. */
  readonly #notes: CatalogueNotes
  #running: Promise<unknown> = Promise.resolve()

  constructor(host: FeatureHost, notes: CatalogueNotes) {
    this.#host = host
    this.#notes = notes
  }

  /** Resolves when the erasures that have started so far are over. */
  finished(): Promise<unknown> {
    return this.#running
  }

  /** Resolves to true if this device has seen the document's deletion, and has no copy left. */
  async hasErased(id: string): Promise<boolean> {
    // `eraseStoredCopy` leaves this mark behind.
    const mark = await this.#host.storage.get(FOLDERS.deleted + id)
    return mark !== undefined && !(await this.hasCopy(id))
  }

  /** Resolves to true if this device has stored the document's roster, or unsent edits or files. */
  async hasCopy(id: string): Promise<boolean> {
    const { storage } = this.#host
    const firstRosterEntry = await storage.get(`${FOLDERS.roster}${id}/0`)
    if (firstRosterEntry) {
      return true
    }

    const pending = await storage.list(`${FOLDERS.pending}${id}/`)
    return pending.length > 0 || hasQueuedFiles(this.#host, id)
  }

  /**
   * Starts erasing a document whose deletion has been verified. Returns false if the copy must stay
   * for now. If erasing fails, the background sync tries again.
   */
  tryToStart(access: DocumentAccess, storedCopy: StoredCopy, options: ErasureOptions): boolean {
    const folders = chooseFolders(storedCopy, options)
    if (folders === undefined) {
      return false
    }

    // Freezing stops the copy from storing anything more.
    this.#running = Promise.all([this.#running, storedCopy.freeze()])
      .then(async () => {
        const id = toBase64url(access.id)

        // Queued files are unsent work too, and share the fate of the pending edits.
        if (folders.includes(FOLDERS.pending)) {
          await deleteQueuedFiles(this.#host, id)
        }

        await eraseStoredCopy(this.#host.storage, id, folders)
        this.#notes.add(access, { isDeleted: true, deletedAtMs: wallClockMs() })
      })
      .catch(this.#host.report.failure('erasing a deleted document'))

    return true
  }
}

/** Returns the parts of a copy to erase, or undefined to keep all of it. */
function chooseFolders(
  storedCopy: StoredCopy,
  { isRequested, hasFiles }: ErasureOptions,
): string[] | undefined {
  const hasLog = storedCopy.rows.length > 0
  if (hasLog || isRequested) {
    return [FOLDERS.log, FOLDERS.roster, FOLDERS.pending]
  }

  // Without a log, this is typically a new device that has opened the document by name, and did not
  // know yet that it was deleted. Any pending edits or files are new work, which must not be lost.
  if (storedCopy.pending.size > 0 || hasFiles) {
    return undefined
  }

  // Another tab may have stored pending edits that this copy has not seen, so that folder stays.
  return [FOLDERS.log, FOLDERS.roster]
}
