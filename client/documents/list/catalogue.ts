// Loads, updates and syncs the *catalogue*, the private document that lists all of an identity's
// other documents. Being a document, it reaches the identity's other devices too.
//
// It is updated from two sources. Opening a document stores a *note* on the device
// (catalogue-notes.ts). And when another user adds this one to a document, the edge delivers a
// *share* (shares.ts). Such a document is listed, but not downloaded until the user opens it, so
// other users cannot use up this device's storage or bandwidth.
//
// The catalogue has one *item* for each document. A share is *spent* once its document has been
// opened or deleted. We then keep its *details* (the name and the sender), and delete the share.

import * as Y from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { HISTORY_DAYS } from '../../protocol/documents/background-round.ts'
import { wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { buildListing, type DocumentListing } from './catalogue-contents.ts'
import {
  type CatalogueItem,
  displayName,
  getItems,
  getShareDetails,
  isInherited,
} from './catalogue-items.ts'
import { listStoredNotes, type StoredNote } from './catalogue-notes.ts'
import { derivePrivateAccess } from './document-access.ts'
import { inherit } from './inheritance.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { NO_SCHEMA } from './replica-options.ts'
import { runSync } from './run-sync.ts'
import { deleteShare, ShareInbox } from './shares.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface CatalogueContents extends DocumentListing {
  /** True once the catalogue of the identity that this one has replaced has been copied into it. */
  readonly isInherited: boolean
  /** Undefined if the catalogue was read without a connection to the edge. */
  readonly status: ConnectionStatus | undefined
}

interface ConnectionStatus {
  /** True if we have everything that the edge has stored. */
  readonly isDownloaded: boolean
  /** True if the edge has all of our changes. */
  readonly isUploaded: boolean
  /** True if the catalogue is downloaded, or if we know why it cannot be. */
  readonly hasEdgeAnswered: boolean
  readonly error: WaypostError | undefined
}

/** Resolves to this device's copy of the catalogue, without contacting the edge. */
export async function readStoredCatalogue(documents: OpenDocuments): Promise<CatalogueContents> {
  const catalogue = await loadWithNotes(documents)
  return catalogue.tidyAndList().finally(() => catalogue.replica.close())
}

/** Syncs the catalogue, for at most `timeoutMs`, and resolves to its contents. */
export async function syncCatalogue(
  documents: OpenDocuments,
  timeoutMs: number,
): Promise<CatalogueContents> {
  // A temporary identity has no other devices.
  if (!documents.host.self.isPersistent) {
    return readStoredCatalogue(documents)
  }

  const catalogue = await loadWithNotes(documents)
  return runSync(documents, catalogue.access, catalogue.replica, { timeoutMs }, (connection) =>
    catalogue.tidyAndList(connection),
  )
}

async function loadWithNotes(documents: OpenDocuments): Promise<Catalogue> {
  const catalogue = await Catalogue.load(documents)

  try {
    await catalogue.mergeNotes()
    return catalogue
  } catch (error) {
    await catalogue.replica.close()
    throw error
  }
}

export function notSyncedError(cause?: WaypostError): WaypostError {
  const problem = "the user's list of documents could not be synced"
  return cause ?? new WaypostError('edge-unreachable', problem)
}

/** Returns the name under which a document is listed, or an empty string. */
export function listedName({ items }: CatalogueContents, id: string): string {
  return displayName(items.get(id) ?? {}) ?? ''
}

export class Catalogue {
  readonly access: DocumentAccess
  /** Holds the catalogue's Y.Doc, and stores its changes on this device. */
  readonly replica: Replica
  readonly inbox: ShareInbox
  readonly #documents: OpenDocuments
  /** The shares that we have asked the edge to delete, so that we ask only once. */
  readonly #requestedDeletions = new Set<string>()

  static async load(documents: OpenDocuments): Promise<Catalogue> {
    const access = await derivePrivateAccess(documents.host, 'catalogue')
    const inbox = new ShareInbox(documents)
    const options = { doc: new Y.Doc(), schema: NO_SCHEMA }
    const replica = await documents.load(access, options, inbox.intercept)

    return new Catalogue(documents, access, replica, inbox)
  }

  private constructor(
    documents: OpenDocuments,
    access: DocumentAccess,
    replica: Replica,
    inbox: ShareInbox,
  ) {
    this.#documents = documents
    this.access = access
    this.replica = replica
    this.inbox = inbox
  }

  /** Moves this device's notes into the catalogue. */
  async mergeNotes(): Promise<void> {
    const { storage } = this.#documents.host
    const { doc, storedCopy } = this.replica
    const items = getItems(doc)
    const notes = await listStoredNotes(storage)

    // Each item is written once, however many notes it has, to keep the catalogue's log short.
    const changedItems = new Map<string, CatalogueItem>()
    for (const note of notes) {
      const oldItem = changedItems.get(note.documentId) ?? items.get(note.documentId)
      changedItems.set(note.documentId, applyNote(oldItem, note))
    }

    for (const [id, item] of changedItems) {
      items.set(id, item)
    }

    // The notes may be deleted only once the catalogue that contains them is on disk.
    await storedCopy.commit()

    if (storedCopy.isStored && notes.length > 0) {
      await storage.commit(new Map(notes.map(({ key }) => [key, undefined])))
    }
  }

  /**
   * Brings the catalogue in line with the shares, deletes the spent ones, and resolves to what it
   * then lists. Pass its connection to the edge if it has one.
   */
  async tidyAndList(connection?: SyncedDocument): Promise<CatalogueContents> {
    const { doc } = this.replica

    // If this identity has replaced another, it takes over that one's list.
    if (connection?.synced) {
      await inherit(this.#documents, this.replica)
    }

    const shares = await this.inbox.read({ isSynced: connection?.synced ?? false })
    const allItems = new Map(getItems(doc))
    const erasedIds = await this.#findErasedIds(allItems)
    const listing = buildListing({ allItems, shares, erasedIds, dateMs: wallClockMs() })

    // We delete a share only when the edge has the item and the details that replace it. Details
    // that we copy below are not at the edge yet, so their share waits for a later call.
    if (connection?.synced && connection.saved === 'edge') {
      this.#deleteSpentShares(listing)
    }

    this.#copyShareDetails(listing)

    const items = withShareDetails(listing, doc)
    const status = connection && describeConnection(connection)
    return { ...listing, items, isInherited: isInherited(doc), status }
  }

  /** Finds the documents that are reported as deleted, and of which this device has no copy. */
  async #findErasedIds(items: ReadonlyMap<string, CatalogueItem>): Promise<Set<string>> {
    const erasedIds = new Set<string>()
    for (const [id, { isDeleted }] of items) {
      if (isDeleted && !(await this.#documents.erasures.hasCopy(id))) {
        erasedIds.add(id)
      }
    }

    return erasedIds
  }

  /** True if the user has opened a document, but only its share knows its name and its sender. */
  #needsShareDetails({ items }: DocumentListing, id: string): boolean {
    const item = items.get(id)
    const isNameless = item !== undefined && item.name === undefined
    return isNameless && !getShareDetails(this.replica.doc).has(id)
  }

  #copyShareDetails(listing: DocumentListing): void {
    for (const { document: id, atMs: _, ...details } of listing.spentShares) {
      if (this.#needsShareDetails(listing, id)) {
        getShareDetails(this.replica.doc).set(id, details)
      }
    }
  }

  /** If a deletion fails, the next sync of the catalogue tries again. */
  #deleteSpentShares(listing: DocumentListing): void {
    const { report } = this.#documents.host

    for (const { document: id, atMs } of listing.spentShares) {
      const shareId = `${id}${atMs}`
      if (this.#needsShareDetails(listing, id) || this.#requestedDeletions.has(shareId)) {
        continue
      }

      this.#requestedDeletions.add(shareId)
      deleteShare(this.#documents, id).catch(report.failure('deleting a share'))
    }
  }
}

/** Returns the listed items, and fills in a missing name or sender from the document's share. */
function withShareDetails({ items }: DocumentListing, doc: Y.Doc): Map<string, CatalogueItem> {
  const shareDetails = getShareDetails(doc)
  return new Map([...items].map(([id, item]) => [id, { ...shareDetails.get(id), ...item }]))
}

function applyNote(oldItem: CatalogueItem | undefined, { note, day }: StoredNote): CatalogueItem {
  const days = [...new Set([...(oldItem?.days ?? []), day])]
    .sort((a, b) => a - b)
    .slice(-HISTORY_DAYS)
  const item = { ...oldItem, ...note, days } as CatalogueItem

  // Each attempt to open a deleted document reports the deletion again. We keep the first date.
  const deletedAtMs = oldItem?.isDeleted ? oldItem.deletedAtMs : undefined
  return deletedAtMs === undefined ? item : { ...item, deletedAtMs }
}

function describeConnection({ synced, saved, error, problem }: SyncedDocument): ConnectionStatus {
  return {
    isDownloaded: synced,
    isUploaded: saved === 'edge',
    hasEdgeAnswered: synced || problem !== undefined,
    error,
  }
}
