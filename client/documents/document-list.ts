// Implements `listDocuments()`, `watchDocuments()` and `dismissDocument()`, by turning the user's
// catalogue (catalogue.ts) into the list that the application sees.
//
// The *catalogue* is a private document with an *item* for each document that the user has opened.
// A *share* is the notice that our user gets when someone else adds it to a document.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { ListedDocument, ListListener } from './api.ts'
import {
  Catalogue,
  type CatalogueContents,
  type CatalogueItem,
  readStoredCatalogue,
  syncCatalogue,
} from './catalogue.ts'
import { formatUrl, parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import { reportUncaught } from './problems.ts'
import { deleteShare } from './shares.ts'

/**
 * Syncs the catalogue and lists it. If the edge is unreachable, the list comes from this device's
 * copy of the catalogue.
 */
export async function listCatalogue(
  documents: OpenDocuments,
  edgeWaitMs: number,
  { deleted = false } = {},
): Promise<ListedDocument[]> {
  const contents = await syncCatalogue(documents, edgeWaitMs)
  if (!deleted) {
    return toList(contents)
  }

  const items = contents.recentlyDeleted
  return toList({ items, unopened: [] }).map((listed) => ({
    ...listed,
    deletedAt: new Date(items.get(listed.id)?.deletedAtMs ?? 0),
  }))
}

/**
 * Removes an unopened document from the list by deleting its shares. A document that has an item in
 * the catalogue would stay listed regardless, so this throws if this device's copy has one.
 */
export async function dismissShare(documents: OpenDocuments, id: string): Promise<void> {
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
export async function watchCatalogue(
  documents: OpenDocuments,
  signal: AbortSignal,
  listener: ListListener,
) {
  const catalogue = await Catalogue.load(documents)
  const document = await documents.connect(catalogue.access, catalogue.replica, { signal })

  const queue = new SerialQueue()
  let isQueued = false
  let lastReported: string | undefined
  let list: ListedDocument[] = []

  const update = async () => {
    isQueued = false

    if (signal.aborted) {
      return
    }

    let { error } = document
    try {
      await catalogue.mergeNotes()
      list = toList(await catalogue.read(document))
    } catch (cause) {
      error = new WaypostError('storage-failed', 'the list of documents could not be read', {
        cause,
      })
    }

    const snapshot = JSON.stringify([list, error?.code])
    if (snapshot !== lastReported && !signal.aborted) {
      lastReported = snapshot
      listener(list, error)
    }
  }

  // Changes that arrive while an update is waiting share that update.
  const queueUpdate = () => {
    if (!isQueued) {
      queue.run(update).catch(reportUncaught)
    }

    isQueued = true
  }

  // The list depends on the shares in the inbox, on the catalogue itself, and on the notes of
  // recently opened documents that have not been merged into the catalogue yet.
  catalogue.inbox.setListener(queueUpdate)
  document.doc.on('update', queueUpdate)
  document.on('status', queueUpdate)
  const stopWatchingNotes = documents.notes.onStored(queueUpdate)
  queueUpdate()

  if (!signal.aborted) {
    await new Promise((resolve) => signal.addEventListener('abort', resolve))
  }

  stopWatchingNotes()
  await document.close()
}

/**
 * The shares come first, newest first, and then the other documents, most recently opened first.
 */
function toList({
  items,
  unopened,
}: Pick<CatalogueContents, 'items' | 'unopened'>): ListedDocument[] {
  const shared = unopened.toReversed().map((share) => toListed(share.document, share))
  const opened = [...items]
    .filter(([, item]) => !item.isUnlisted)
    .sort(([, a], [, b]) => b.openedAtMs - a.openedAtMs)
    .map(([id, item]) => toListed(id, item))

  return [...shared, ...opened]
}

function toListed(id: string, item: Partial<CatalogueItem>): ListedDocument {
  const { name, invitedTo, room, sharedBy, bytes = 0, openedAtMs, isUnopened } = item
  const listed = {
    id,
    url: formatUrl({ id: parseId(id), room }),
    name: name ?? invitedTo ?? room,
    sharedBy,
    bytes,
    openedAt: openedAtMs === undefined || isUnopened ? undefined : new Date(openedAtMs),
  }

  return room === undefined ? listed : { ...listed, room }
}
