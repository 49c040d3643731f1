// Keeps the list of an identity's documents. document-list.ts shows it to the application.
//
// The list (the *catalogue*) is itself a private document, so it syncs to the identity's other
// devices. It has an *item* for each document that the identity has opened. When another user adds
// this one to a document, the edge delivers a notice called a *share* (shares.ts). The document is
// listed from its share until it is first opened. It is never downloaded before that, so other
// users cannot use up this device's storage or bandwidth.
//
// Opening a document only stores a *note* on the device (catalogue-notes.ts). The notes are merged
// into the catalogue whenever it is read.

import * as Y from 'yjs'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { HISTORY_DAYS } from '../../protocol/documents/background-round.ts'
import { UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { CatalogueNote } from './catalogue-notes.ts'
import { privateAccess } from './document-access.ts'
import { inherit, isOpenedByName } from './inheritance.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { runSync } from './run-sync.ts'
import { deleteShare, type ReceivedShare, ShareInbox } from './shares.ts'
import { FOLDERS } from './storage-keys.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface CatalogueItem extends CatalogueNote {
  /** The days on which the document was opened, as days since 1970 in ascending order. */
  readonly days: readonly number[]
}

export interface CatalogueContents {
  /**
   * The ids of the documents that are reported as deleted, and of which this device has no copy.
   */
  readonly deleted: ReadonlySet<string>
  /** The documents in `deleted` that an admin may still be able to undelete. */
  readonly recentlyDeleted: Map<string, CatalogueItem>
  /** The documents that this identity has opened and is still a member of, by id. */
  readonly items: Map<string, CatalogueItem>
  readonly unopened: readonly ReceivedShare[]
  /** The names of the documents that the user opens by name, by id. */
  readonly namesById: ReadonlyMap<string, string | undefined>
  /**
   * A user who replaces their identity gets a new catalogue. True once a device has copied the old
   * identity's catalogue into this one.
   */
  readonly isInherited: boolean
  /** The state of the catalogue's own sync when it was read. Undefined if it was not connected. */
  readonly sync: CatalogueSync | undefined
}

interface CatalogueSync extends Pick<SyncedDocument, 'synced' | 'saved' | 'error'> {
  /** True if the catalogue has synced, or has failed to for a known reason. */
  readonly hasEdgeAnswered: boolean
}

/** Resolves to this device's copy of the catalogue, without contacting the edge. */
export async function readStoredCatalogue(documents: OpenDocuments): Promise<CatalogueContents> {
  const catalogue = await Catalogue.load(documents)
  await catalogue.mergeNotes()

  return catalogue.read().finally(() => catalogue.replica.close())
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

  const catalogue = await Catalogue.load(documents)
  await catalogue.mergeNotes()

  const read = (document?: SyncedDocument) => catalogue.read(document)
  return runSync(documents, catalogue.access, catalogue.replica, { timeoutMs }, read)
}

/** Returns the name under which a document is listed, or an empty string. */
export function listedName({ items }: CatalogueContents, id: string): string {
  const item = items.get(id)
  return item?.name ?? item?.invitedTo ?? ''
}

export class Catalogue {
  readonly access: DocumentAccess
  readonly replica: Replica
  readonly inbox: ShareInbox
  readonly #documents: OpenDocuments
  /** The shares whose deletion we have requested. */
  readonly #deletedShares = new Set<string>()

  static async load(documents: OpenDocuments): Promise<Catalogue> {
    const access = await privateAccess(documents.host, 'catalogue')
    const inbox = new ShareInbox(documents)
    const replica = await documents.load(access, { doc: new Y.Doc(), schema: 0 }, inbox.intercept)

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

  /** Merges this device's notes about opened documents into the catalogue. */
  async mergeNotes(): Promise<void> {
    const { storage } = this.#documents.host
    const { doc, storedCopy } = this.replica
    const items = doc.getMap<CatalogueItem>('documents')
    const notes = await storage.list(FOLDERS.opened)

    for (const [key, bytes] of notes) {
      // A note's key begins with `opened/<document id>/<day>`.
      const [, id = '', day] = key.split('/')
      const oldItem = items.get(id)
      const days = [...new Set([...(oldItem?.days ?? []), Number(day)])]
        .sort((a, b) => a - b)
        .slice(-HISTORY_DAYS)
      const item = { ...oldItem, ...(decodeCbor(bytes)[0] as CatalogueNote), days }

      // Each attempt to open a deleted document reports the deletion again. We keep the first date.
      const deletedAtMs = oldItem?.isDeleted ? oldItem.deletedAtMs : undefined
      items.set(id, deletedAtMs === undefined ? item : { ...item, deletedAtMs })
    }

    // The notes may be deleted only once the catalogue that contains them is on disk.
    await storedCopy.commit()

    if (storedCopy.isStored && notes.length > 0) {
      await storage.commit(new Map(notes.map(([key]) => [key, undefined])))
    }
  }

  /** Returns what the catalogue lists now. `connection` syncs the catalogue with the edge. */
  async read(connection?: SyncedDocument): Promise<CatalogueContents> {
    const { doc } = this.replica

    // If this identity has replaced another, it takes over that one's list.
    if (connection?.synced) {
      await inherit(this.#documents, this.replica)
    }

    const shares = await this.inbox.read({ isSynced: connection?.synced ?? false })
    const allItems = [...doc.getMap<CatalogueItem>('documents')]
    const deleted = await this.#findDeleted(allItems)

    // `isRemoved` means that this identity is no longer a member of the document.
    const isListed = (id: string, item: CatalogueItem) =>
      item.isDeleted ? !deleted.has(id) : !item.isRemoved
    const items = new Map(allItems.filter(([id, item]) => isListed(id, item)))
    const namesById = new Map(
      allItems.filter(([, item]) => isOpenedByName(item)).map(([id, { name }]) => [id, name]),
    )

    const deletedItems = allItems.filter(([id]) => deleted.has(id))
    const unopened = this.#processShares(shares, items, new Map(deletedItems), connection)

    for (const [id, item] of items) {
      items.set(id, { ...this.#origins.get(id), ...item })
    }

    await this.#storeSeeds(items)

    return {
      items,
      deleted,
      recentlyDeleted: new Map(
        deletedItems.filter(([id, item]) => !unopened.has(id) && isRecentlyDeleted(item)),
      ),
      unopened: [...unopened.values()],
      namesById,
      isInherited: doc.getMap('flags').has('isInherited'),
      sync: connection && describeSync(connection),
    }
  }

  /**
   * Another device's report of a deletion is no proof. While this device has a copy, the document
   * stays listed and keeps syncing, until we have verified the deletion and erased the copy.
   */
  async #findDeleted(items: Iterable<[string, CatalogueItem]>): Promise<Set<string>> {
    const deleted = new Set<string>()
    for (const [id, { isDeleted }] of items) {
      if (isDeleted && !(await this.#documents.hasCopy(id))) {
        deleted.add(id)
      }
    }

    return deleted
  }

  /**
   * Who has shared each document, and under which name. This is a map of its own, so that another
   * device's concurrent note about the same document cannot overwrite it.
   */
  get #origins() {
    return this.replica.doc.getMap<Omit<ReceivedShare, 'document' | 'atMs'>>('origins')
  }

  /**
   * Returns the shares of unopened documents, by id. The other shares are copied into the catalogue
   * if it lacks their details, and are deleted after that.
   */
  #processShares(
    shares: readonly ReceivedShare[],
    items: ReadonlyMap<string, CatalogueItem>,
    deletedItems: ReadonlyMap<string, CatalogueItem>,
    connection: SyncedDocument | undefined,
  ): Map<string, ReceivedShare> {
    const { host } = this.#documents
    const unopened = new Map<string, ReceivedShare>()

    for (const share of shares) {
      const { document: id, atMs, ...origin } = share
      const item = items.get(id)

      // A document without an item is unopened, unless it is deleted. A share that is newer than
      // the deletion shows that the document has been undeleted.
      const deletedAtMs = deletedItems.get(id)?.deletedAtMs ?? 0
      if (item === undefined && atMs > deletedAtMs) {
        const firstShare = unopened.get(id) ?? share
        unopened.set(id, firstShare)
        continue
      }

      // The document has been opened, but only its share knows its name and who has shared it.
      if (item !== undefined && item.name === undefined && !this.#origins.has(id)) {
        this.#origins.set(id, origin)
        continue
      }

      // We delete a share only when the edge has the catalogue entry that replaces it. If that
      // fails, the next sync tries again.
      const shareId = `${id}${atMs}`
      const isCatalogueSaved = connection?.synced && connection.saved === 'edge'
      if (isCatalogueSaved && !this.#deletedShares.has(shareId)) {
        this.#deletedShares.add(shareId)
        deleteShare(this.#documents, id).catch(host.report.failure('deleting a share'))
      }
    }

    return unopened
  }

  /**
   * The keys of a password-protected document come from a *seed*, which its catalogue item carries.
   * Storing the seeds on this device lets the URL alone open such a document, even if the password
   * was entered on another device.
   */
  async #storeSeeds(items: ReadonlyMap<string, CatalogueItem>): Promise<void> {
    const { storage } = this.#documents.host
    const stored = new Map(await storage.list(FOLDERS.seed))
    const seeds = new Map<string, Uint8Array>()

    for (const [id, { seed }] of items) {
      if (seed && !stored.has(FOLDERS.seed + id)) {
        seeds.set(FOLDERS.seed + id, seed)
      }
    }

    if (seeds.size > 0) {
      await storage.commit(seeds)
    }
  }
}

function describeSync({ synced, saved, error, problem }: SyncedDocument): CatalogueSync {
  return { synced, saved, error, hasEdgeAnswered: synced || problem !== undefined }
}

function isRecentlyDeleted({ deletedAtMs = 0, isRemoved }: CatalogueItem): boolean {
  return !isRemoved && wallClockMs() < deletedAtMs + UNDELETE_PERIOD_MS
}
