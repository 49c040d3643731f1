// Turns the user's catalogue into the list of documents that the application sees. calls.ts checks
// the arguments of the public functions, and then calls those of the same name here.
//
// The *catalogue* is a private document with an *item* for each document in the list. A *share* is
// the notice that someone has added the user to a document, and is listed until the user opens it.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { ListedDocument, ListListener } from './api.ts'
import {
  Catalogue,
  type CatalogueContents,
  readStoredCatalogue,
  syncCatalogue,
} from './catalogue.ts'
import { type CatalogueItem, displayName } from './catalogue-items.ts'
import { formatUrl, parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import { deleteShare, type ReceivedShare } from './shares.ts'
import type { SyncedDocument } from './synced-document.ts'

/**
 * Syncs the catalogue and lists it. If the edge is unreachable, the list comes from this device's
 * copy of the catalogue.
 */
export async function listDocuments(
  documents: OpenDocuments,
  edgeWaitMs: number,
  { deleted = false } = {},
): Promise<ListedDocument[]> {
  const contents = await syncCatalogue(documents, edgeWaitMs)
  return deleted ? toDeletedList(contents) : toList(contents)
}

/**
 * Removes an unopened document from the list by deleting its shares. A document that has an item in
 * the catalogue would stay listed regardless, so this throws if this device's copy has one.
 */
export async function dismissDocument(documents: OpenDocuments, id: string): Promise<void> {
  const { items } = await readStoredCatalogue(documents)
  const item = items.get(id)
  if (item !== undefined && !item.isUnlisted) {
    throw new WaypostError('not-found', 'this document is not a pending share', {
      hint: 'To take it off the list, open it with `listed: false`.',
    })
  }

  await deleteShare(documents, id)
}

/**
 * Keeps the catalogue connected until the signal aborts, and calls the listener whenever the list
 * or its error has changed.
 */
export async function watchDocuments(
  documents: OpenDocuments,
  signal: AbortSignal,
  listener: ListListener,
): Promise<void> {
  const catalogue = await Catalogue.load(documents)
  const connection = await documents.connect(catalogue.access, catalogue.replica, { signal })
  const reporter = new ListReporter(catalogue, connection, signal, listener)
  const queueUpdate = () => reporter.queueUpdate()

  // The list depends on the shares in the inbox, on the catalogue itself, and on the notes.
  catalogue.inbox.setListener(queueUpdate)
  connection.doc.on('update', queueUpdate)
  connection.on('status', queueUpdate)
  const stopWatchingNotes = documents.notes.onStored(queueUpdate)
  queueUpdate()

  if (!signal.aborted) {
    await new Promise((resolve) => signal.addEventListener('abort', resolve))
  }

  stopWatchingNotes()
  await connection.close()
}

/** Reads the list again whenever it may have changed, and calls the listener if it really has. */
class ListReporter {
  readonly #catalogue: Catalogue
  readonly #connection: SyncedDocument
  readonly #stopped: AbortSignal
  readonly #listener: ListListener
  readonly #updates = new SerialQueue()
  #isUpdateWaiting = false
  /** The last list that could be read. After a failure, it is reported again with the error. */
  #list: ListedDocument[] = []
  #lastReportJson: string | undefined

  constructor(
    catalogue: Catalogue,
    connection: SyncedDocument,
    stopped: AbortSignal,
    listener: ListListener,
  ) {
    this.#catalogue = catalogue
    this.#connection = connection
    this.#stopped = stopped
    this.#listener = listener
  }

  /** Changes that arrive while an update is waiting share that update. */
  queueUpdate(): void {
    if (!this.#isUpdateWaiting) {
      this.#updates.run(() => this.#update()).catch(reportUncaught)
    }

    this.#isUpdateWaiting = true
  }

  async #update(): Promise<void> {
    this.#isUpdateWaiting = false
    if (this.#stopped.aborted) {
      return
    }

    let { error } = this.#connection
    try {
      // Opening a document only stores a note on the device, which must get into the catalogue.
      await this.#catalogue.mergeNotes()
      this.#list = toList(await this.#catalogue.tidyAndList(this.#connection))
    } catch (cause) {
      error = new WaypostError('storage-failed', 'the list of documents could not be read', {
        cause,
      })
    }

    this.#reportIfChanged(error)
  }

  #reportIfChanged(error: WaypostError | undefined): void {
    const reportJson = JSON.stringify([this.#list, error?.code])
    if (reportJson !== this.#lastReportJson && !this.#stopped.aborted) {
      this.#lastReportJson = reportJson
      this.#listener(this.#list, error)
    }
  }
}

/**
 * The shares come first, newest first, and then the other documents, most recently opened first.
 */
function toList({ items, pendingShares }: CatalogueContents): ListedDocument[] {
  const shared = [...pendingShares.values()].reverse().map(describeShare)
  const others = sortVisible(items).map(([id, item]) => describeItem(id, item))

  return [...shared, ...others]
}

function toDeletedList({ recentlyDeleted }: CatalogueContents): ListedDocument[] {
  return sortVisible(recentlyDeleted).map(([id, item]) => ({
    ...describeItem(id, item),
    deletedAt: new Date(item.deletedAtMs as number), // Without a date, it would not be recent.
  }))
}

function sortVisible(itemsById: ReadonlyMap<string, CatalogueItem>): [string, CatalogueItem][] {
  return [...itemsById]
    .filter(([, item]) => !item.isUnlisted)
    .sort(([, a], [, b]) => b.openedAtMs - a.openedAtMs)
}

function describeShare({ document: id, name, sharedBy }: ReceivedShare): ListedDocument {
  const url = formatUrl({ id: parseId(id) })
  return { id, url, name, sharedBy, bytes: 0, openedAt: undefined }
}

function describeItem(id: string, item: CatalogueItem): ListedDocument {
  // An item lacks the fields of an opening if it only records, for example, a deletion.
  const { room, sharedBy, bytes = 0, openedAtMs } = item

  // When the user's identity is replaced, its pending shares become items that are `isUnopened`.
  const wasOpened = openedAtMs !== undefined && !item.isUnopened
  const listed = {
    id,
    url: formatUrl({ id: parseId(id), room }),
    name: displayName(item) ?? room,
    sharedBy,
    bytes,
    openedAt: wasOpened ? new Date(openedAtMs) : undefined,
  }

  return room === undefined ? listed : { ...listed, room }
}
