// Records changes for the *catalogue*, the private document that lists all of the user's other
// documents. Loading the catalogue for every change would be slow, so a device only stores a small
// *note*, with some fields of the document's item. catalogue.ts merges the notes later.
//
// A note's key is `opened/<document id>/<day>/<time>/<connection id>`, so a document's notes are
// listed oldest first, and none ever replaces another. The day tells the background sync how often
// the user opens the document.

import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import type { FeatureHost, Storage } from '../core/index.ts'
import type { Changes } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import type { CatalogueItem } from './catalogue-items.ts'
import { FOLDERS } from './storage-keys.ts'

export type CatalogueNote = Partial<Omit<CatalogueItem, 'days'>>

export interface StoredNote {
  readonly key: string
  readonly documentId: string
  /** In days since 1970. */
  readonly day: number
  readonly note: CatalogueNote
}

/** The codec takes a sequence of values, and a label for its error messages. */
const encodeNote = (note: CatalogueNote) => encodeCbor([note], 'note')

export async function listStoredNotes(storage: Storage): Promise<StoredNote[]> {
  const entries = await storage.list(FOLDERS.opened)

  return entries.map(([key, bytes]) => {
    const [_folder, documentId = '', day] = key.split('/')
    const [note] = decodeCbor(bytes)
    return { key, documentId, day: Number(day), note: note as CatalogueNote }
  })
}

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
    this.#pendingWrites.set(this.#nextKey(documentId), encodeNote(note))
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
