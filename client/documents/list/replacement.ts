// Moves all of a user's documents when the user's identity is replaced, for example because its key
// was stolen. document-move.ts moves each of them.
//
// The documents come from the *catalogue*, the private document that lists all the others. It also
// lists *pending shares*: documents that somebody has added the user to, and that the user has not
// opened yet. The new identity has a catalogue of its own, and copies the old one into it. We
// change the old catalogue before that, by adding *notes*, which are merged into it later.

import { getFeatureHost, type Waypost } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'
import type { PreparedMove } from '../users/index.ts'
import { type CatalogueContents, notSyncedError, syncCatalogue } from './catalogue.ts'
import { type DocumentToMove, moveDocument } from './document-move.ts'
import { formatUrl, parseId } from './document-url.ts'
import { OpenDocuments } from './open-documents.ts'
import { NO_SCHEMA } from './replica-options.ts'

const CATALOGUE_TIMEOUT_MS = 30_000
const PARALLEL_DOCUMENTS = 8

export async function moveAll(waypost: Waypost, newIdentity: OpenIdentity): Promise<PreparedMove> {
  const documents = OpenDocuments.of(getFeatureHost(waypost, 'documents'))
  const catalogue = await syncCatalogue(documents, CATALOGUE_TIMEOUT_MS)

  // We need an answer from the edge, but a refusal will do. If the old key was stolen, the thief
  // may have locked us out of the catalogue, and we then go on with this device's copy.
  if (!catalogue.status?.hasEdgeAnswered) {
    throw notSyncedError()
  }

  const stack = stackDocumentsToMove(catalogue)
  const { lost, unrotated } = await moveInParallel(documents, stack, newIdentity)
  giveUpOldDeletions(documents, catalogue)
  keepPendingShares(documents, catalogue, lost)

  const toUrls = (ids: Set<string>) => [...ids].map((id) => formatUrl({ id: parseId(id) }))
  return { lost: toUrls(lost), unrotated: toUrls(unrotated), finish: inheritCatalogue }
}

/** The caller runs this last, with a client of the new identity. */
async function inheritCatalogue(newClient: Waypost): Promise<void> {
  const documents = OpenDocuments.of(getFeatureHost(newClient, 'documents'))

  // The first sync ends by copying the old catalogue (inheritance.ts), and the second uploads that.
  await syncCatalogue(documents, CATALOGUE_TIMEOUT_MS)
  const { status, isInherited } = await syncCatalogue(documents, CATALOGUE_TIMEOUT_MS)

  if (!isInherited || !status?.isUploaded) {
    throw notSyncedError(status?.error)
  }
}

/** Returns the documents that have to move. The workers take them from the end of the array. */
function stackDocumentsToMove(catalogue: CatalogueContents): DocumentToMove[] {
  const { items, recentlyDeleted, pendingShares } = catalogue

  // A room's document need not move, because its keys do not depend on the identity. An item is
  // unopened if it was a pending share at an earlier replacement.
  const listed = [...items, ...recentlyDeleted]
    .filter(([, { room }]) => room === undefined)
    .map(([id, { schema, isUnopened = false }]) => ({ id, schema, isUnopened }))
  const shares = [...pendingShares.keys()].map((id) => ({
    id,
    schema: NO_SCHEMA,
    isUnopened: true,
  }))

  const opened = listed.filter(({ isUnopened }) => !isUnopened)
  const unopened = listed.filter(({ isUnopened }) => isUnopened)

  // Anyone can send the user a share. The opened documents go on top of the stack, so that shares
  // cannot use up the edge's quota before those have moved.
  return [...unopened, ...shares, ...opened]
}

async function moveInParallel(
  documents: OpenDocuments,
  stack: DocumentToMove[],
  newIdentity: OpenIdentity,
) {
  const lost = new Set<string>()
  const unrotated = new Set<string>()

  const work = async () => {
    for (let target = stack.pop(); target !== undefined; target = stack.pop()) {
      const outcome = await moveDocument(documents, target, newIdentity)
      if (outcome === 'lost') {
        lost.add(target.id)
      } else if (outcome === 'unrotated') {
        unrotated.add(target.id)
      }
    }
  }

  // A worker ends when the stack is empty, or when a move fails. In the second case, emptying the
  // stack makes the other workers stop after their current document.
  const emptyStack = () => stack.splice(0)
  const workers = Array.from({ length: PARALLEL_DOCUMENTS }, () => work().finally(emptyStack))

  // We wait for every worker before we rethrow a failure, so that nothing moves after we reject.
  await Promise.allSettled(workers)
  await Promise.all(workers)

  return { lost, unrotated }
}

/**
 * `erasedIds` are the deleted documents of which this device has no copy. Those that are too old to
 * be undeleted have not moved, so the new identity is not a member of them. We mark them as
 * removed, so that it does not inherit their names.
 */
function giveUpOldDeletions(
  documents: OpenDocuments,
  { erasedIds, recentlyDeleted, pendingShares }: CatalogueContents,
): void {
  for (const id of erasedIds) {
    const wasQueuedToMove = recentlyDeleted.has(id) || pendingShares.has(id)
    if (!wasQueuedToMove) {
      documents.notes.add({ id: parseId(id) }, { isRemoved: true, isDeleted: true })
    }
  }
}

/** Shares are addressed to the old identity, so we turn them into items of the catalogue. */
function keepPendingShares(
  documents: OpenDocuments,
  { erasedIds, pendingShares }: CatalogueContents,
  lost: ReadonlySet<string>,
): void {
  for (const { document: id, atMs, ...details } of pendingShares.values()) {
    if (lost.has(id)) {
      continue
    }

    const item = { ...details, schema: NO_SCHEMA, bytes: 0, openedAtMs: atMs, isUnopened: true }

    // If we knew the document as deleted, the share shows that it has been undeleted.
    const wasUndeleted = erasedIds.has(id)
    documents.notes.add({ id: parseId(id) }, wasUndeleted ? { ...item, isDeleted: false } : item)
  }
}
