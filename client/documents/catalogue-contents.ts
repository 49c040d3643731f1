// Works out what a user's *catalogue* lists. That is the private document with an *item* for each
// document that the user has opened. A *share* is the edge's notice that someone has added the user
// to a document. Nothing here changes the catalogue or does any I/O.

import { UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { type CatalogueItem, isOpenedByName } from './catalogue-items.ts'
import type { ReceivedShare } from './shares.ts'

/** The maps are keyed by document id. */
export interface DocumentListing {
  /** The documents that the user still has. */
  readonly items: Map<string, CatalogueItem>
  /** The first share of each document that the user has yet to open. */
  readonly pendingShares: ReadonlyMap<string, ReceivedShare>
  /** The shares of documents that the user has opened, or that have been deleted since. */
  readonly spentShares: readonly ReceivedShare[]
  /** The documents that are reported as deleted, and of which this device has no copy. */
  readonly erasedIds: ReadonlySet<string>
  /** Those of the erased documents that an admin may still be able to undelete. */
  readonly recentlyDeleted: ReadonlyMap<string, CatalogueItem>
  /** The names of the documents that the user opens by name. */
  readonly namesById: ReadonlyMap<string, string | undefined>
}

interface ListingSources {
  readonly allItems: ReadonlyMap<string, CatalogueItem>
  /** Oldest first. */
  readonly shares: readonly ReceivedShare[]
  readonly erasedIds: ReadonlySet<string>
  readonly dateMs: number
}

export function buildListing(sources: ListingSources): DocumentListing {
  const { allItems, shares, erasedIds, dateMs } = sources
  const items = new Map<string, CatalogueItem>()
  const erasedItems = new Map<string, CatalogueItem>()
  const namesById = new Map<string, string | undefined>()

  for (const [id, item] of allItems) {
    // A report of a deletion is no proof. While this device has a copy, the document stays listed
    // and keeps syncing, until we have verified the deletion and erased the copy.
    const hasUnverifiedDeletion = item.isDeleted && !erasedIds.has(id)
    if (erasedIds.has(id)) {
      erasedItems.set(id, item)
    } else if (hasUnverifiedDeletion || !item.isRemoved) {
      items.set(id, item)
    }

    if (isOpenedByName(item)) {
      namesById.set(id, item.name)
    }
  }

  const pendingShares = new Map<string, ReceivedShare>()
  const spentShares: ReceivedShare[] = []
  for (const share of shares) {
    if (!isPendingShare(share, items, erasedItems)) {
      spentShares.push(share)
    } else if (!pendingShares.has(share.document)) {
      pendingShares.set(share.document, share)
    }
  }

  const recentlyDeleted = new Map(
    [...erasedItems].filter(([id, item]) => !pendingShares.has(id) && mayUndelete(item, dateMs)),
  )

  return { items, pendingShares, spentShares, erasedIds, recentlyDeleted, namesById }
}

/** A share that is newer than a deletion shows that the document has been undeleted. */
function isPendingShare(
  { document: id, atMs }: ReceivedShare,
  items: ReadonlyMap<string, CatalogueItem>,
  erasedItems: ReadonlyMap<string, CatalogueItem>,
): boolean {
  const deletedAtMs = erasedItems.get(id)?.deletedAtMs ?? 0
  return !items.has(id) && atMs > deletedAtMs
}

function mayUndelete({ deletedAtMs = 0, isRemoved }: CatalogueItem, dateMs: number): boolean {
  return !isRemoved && dateMs < deletedAtMs + UNDELETE_PERIOD_MS
}
