// Records changes for the catalogue. Loading it for every change would be slow, so a device only
// stores a small note, with some fields of the document's item. catalogue.ts merges the notes
// later.
//
// A note's key is `opened/<document id>/<day>/<time>/<connection id>`, so a document's notes are
// listed oldest first, and none ever replaces another. The day tells the background sync how often
// the user opens the document.

import { encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { DAY_MS } from '../../../../protocol/core/base/units.ts'
import type { Changes, FeatureHost } from '../../../host/index.ts'
import type { DocumentAccess, DocumentOrigin } from './access.ts'
import { FOLDERS } from './storage-keys.ts'

/** What the catalogue says about one document. The fields are stored under these names. */
export interface CatalogueItem extends DocumentOrigin {
  /**
   * The version of the application's data model with which the document was last opened. It is
   * missing if the user has only opened the feeds of a room.
   */
  readonly schema?: number
  /** The document's size when it was last opened or closed. */
  readonly bytes?: number
  readonly openedAtMs: number
  /** The days on which the document was opened, as days since 1970 in ascending order. */
  readonly days: readonly number[]
  /** The id of the user who made our user a member. */
  readonly sharedBy?: string
  /**
   * True if the document was shared with an earlier identity of the user, who has never opened it.
   * `openedAtMs` is then the time of sharing.
   */
  readonly isUnopened?: boolean
  /** True if the application has passed `listed: false`. The document is synced like any other. */
  readonly isUnlisted?: boolean
  /** True once the user is no longer a member. */
  readonly isRemoved?: boolean
  /** True once a device has reported that an admin deleted the document. That is no proof. */
  readonly isDeleted?: boolean
  /** When that was first reported. */
  readonly deletedAtMs?: number
}

export type CatalogueNote = Partial<Omit<CatalogueItem, 'days'>>

export class CatalogueNotes {
  readonly #host: FeatureHost
  readonly #listeners = new Set<() => void>()
  /** What we have yet to store, by storage key. */
  readonly #pendingWrites = new Map<string, Uint8Array>()
  #lastNoteAtMs = 0

  constructor(host: FeatureHost) {
    this.#host = host
  }

  /** Calls the listener whenever notes have been stored. Returns a function that removes it. */
  onStored(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /**
   * Records that a document was opened, or what has become of it. This needs neither the network
   * nor a lock.
   */
  add({ id }: Pick<DocumentAccess, 'id'>, { name, invitedTo, ...fields }: CatalogueNote): void {
    const documentId = toBase64url(id)

    // Opening a document by its URL may yield no name, which must not erase the one in the item.
    const note = { ...fields, ...(name && { name }), ...(invitedTo && { invitedTo }) }
    this.#pendingWrites.set(this.#nextKey(documentId), encodeCbor([note], 'note'))
    this.commitWithNotes(new Map()).catch(this.#host.report.failure('listing a document'))
  }

  /** The time always increases, so that notes of the same millisecond keep their order. */
  #nextKey(documentId: string): string {
    const atMs = Math.max(Date.now(), this.#lastNoteAtMs + 1)
    this.#lastNoteAtMs = atMs

    const day = Math.floor(atMs / DAY_MS)
    return `${FOLDERS.opened}${documentId}/${day}/${atMs}/${this.#host.waypost.connectionId}`
  }

  /** Records that the user is no longer a member of a document that still exists. */
  addRemoval(access: Pick<DocumentAccess, 'id'>): void {
    this.add(access, { isRemoved: true, isDeleted: false })
  }

  /**
   * Commits changes together with the notes that are not stored yet. Unsent edits are uploaded in
   * the background only for documents in the catalogue, so an edit must not be stored without them.
   */
  async commitWithNotes(changes: Changes): Promise<void> {
    const writes = [...this.#pendingWrites]
    await this.#host.storage.commit(new Map([...writes, ...changes]))

    for (const [key] of writes) {
      this.#pendingWrites.delete(key)
    }

    if (writes.length > 0) {
      for (const listener of this.#listeners) {
        listener()
      }
    }
  }
}
