// Records changes for the *catalogue*, the private document that lists all of the user's other
// documents. Loading the catalogue for every change would be slow, so a device only stores a small
// *note*, which catalogue.ts merges into the catalogue when that is next read.

import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import type { FeatureHost } from '../core/index.ts'
import type { Changes } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import { FOLDERS } from './storage-keys.ts'

export interface CatalogueNote {
  readonly name?: string
  /** The name in an invite URL. It is only shown, whereas `name` also opens the document. */
  readonly invitedTo?: string
  /** Set for a password-protected document. */
  readonly seed?: Uint8Array
  /** Set for a room's document. */
  readonly room?: string
  /** The version of the application's data model with which it was last opened. */
  readonly schema: number
  readonly bytes: number
  readonly openedAtMs: number
  /** True once a device has learned that the identity is no longer a member. */
  readonly isRemoved?: boolean
  /**
   * True once a device has reported a deletion. That is no proof, so it only unlists the document
   * on devices that have no copy.
   */
  readonly isDeleted?: boolean
  /** When a device first saw the deletion. */
  readonly deletedAtMs?: number
  /** The id of the user who has added this one to the document. */
  readonly sharedBy?: string
  /**
   * True for a document that was shared with the user's previous identity, and that the user has
   * not opened yet.
   */
  readonly isUnopened?: boolean
  /**
   * True if the application keeps the document out of its lists. It is still synced in the
   * background, and moved to a new identity.
   */
  readonly isUnlisted?: boolean
}

export class CatalogueNotes {
  readonly #host: FeatureHost
  readonly #listeners = new Set<() => void>()
  /** The encoded notes that the device has not stored yet, by storage key. */
  readonly #unstoredNotes = new Map<string, Uint8Array>()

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
  add(
    { id }: Pick<DocumentAccess, 'id'>,
    { name, invitedTo, ...note }: Partial<CatalogueNote>,
  ): void {
    const idText = toBase64url(id)
    const unstored = this.#unstoredNotes
    const key = `${FOLDERS.opened}${idText}/${Math.floor(Date.now() / DAY_MS)}`
    unstored.set(key, encodeCbor([note], 'note'))

    // A later note of the same day overwrites the one above, and has no name if the document was
    // opened by its URL. Names therefore get keys of their own, so that they are not lost.
    if (name) {
      unstored.set(`${key}/name`, encodeCbor([{ name }], 'note'))
    }

    if (invitedTo) {
      unstored.set(`${key}/invitedTo`, encodeCbor([{ invitedTo }], 'note'))
    }

    if (note.seed) {
      unstored.set(FOLDERS.seed + idText, note.seed)
    }

    this.commitWithNotes(new Map()).catch(this.#host.report.failure('listing a document'))
  }

  /**
   * Commits changes together with the notes that are not stored yet. Unsent edits are uploaded in
   * the background only for documents in the catalogue, so an edit must not be stored without them.
   */
  async commitWithNotes(changes: Changes): Promise<void> {
    const notes = [...this.#unstoredNotes]
    await this.#host.storage.commit(new Map([...notes, ...changes]))

    // A note that was replaced during the commit still has to be stored.
    const stored = notes.filter(([key, note]) => this.#unstoredNotes.get(key) === note)
    for (const [key] of stored) {
      this.#unstoredNotes.delete(key)
    }

    if (stored.length > 0) {
      for (const listener of this.#listeners) {
        listener()
      }
    }
  }
}
