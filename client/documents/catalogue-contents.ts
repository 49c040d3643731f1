// Works out what a user's *catalogue* lists. That is the private document with an *item* for each
// document that the user has opened. A *share* is the edge's notice that someone has added the user
// to a document. Nothing here changes the catalogue or does any I/O.
//
// An item stays in the catalogue when the user loses its document, and is then one or more of:
//
//   removed  the user is no longer a member
//   deleted  one of the user's devices has reported that an admin deleted the document
//   erased   it is deleted, and this device has no copy of it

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
    // A report of a deletion is no proof. The document stays listed and keeps syncing, until we
    // have verified the deletion and erased our copy.
    const staysListed = item.isDeleted || !item.isRemoved

    if (erasedIds.has(id)) {
      erasedItems.set(id, item)
    } else if (staysListed) {
      items.set(id, item)
    }

    if (isOpenedByName(item)) {
      namesById.set(id, item.name)
    }
  }

  const { pendingShares, spentShares } = splitShares(shares, items, erasedItems)

  // An erased document with a pending share has already been undeleted.
  const recentlyDeleted = new Map(
    [...erasedItems].filter(([id, item]) => !pendingShares.has(id) && mayUndelete(item, dateMs)),
  )

  return { items, pendingShares, spentShares, erasedIds, recentlyDeleted, namesById }
}

function splitShares(
  shares: readonly ReceivedShare[],
  items: ReadonlyMap<string, CatalogueItem>,
  erasedItems: ReadonlyMap<string, CatalogueItem>,
): Pick<DocumentListing, 'pendingShares' | 'spentShares'> {
  const pendingShares = new Map<string, ReceivedShare>()
  const spentShares: ReceivedShare[] = []

  for (const share of shares) {
    const id = share.document

    // A share that is newer than a deletion shows that the document has been undeleted. If there
    // was no deletion, every share counts as newer.
    const deletedAtMs = erasedItems.get(id)?.deletedAtMs ?? 0
    const isPending = !items.has(id) && share.atMs > deletedAtMs

    if (!isPending) {
      spentShares.push(share)
    } else if (!pendingShares.has(id)) {
      pendingShares.set(id, share)
    }
  }

  return { pendingShares, spentShares }
}

function mayUndelete({ deletedAtMs = 0, isRemoved }: CatalogueItem, dateMs: number): boolean {
  return !isRemoved && dateMs < deletedAtMs + UNDELETE_PERIOD_MS
}
