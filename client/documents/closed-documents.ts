// Runs one *round* of the background sync whenever background-sync.ts asks for it. A round uploads
// the edits that closed documents have left on this device, and keeps its copies up to date.
//
// `planRound` (protocol/documents/background-round.ts) chooses the documents from the *catalogue*,
// which is the user's own list of them. listed-sync.ts syncs each one.

import { type ClosedDocument, planRound } from '../../protocol/documents/background-round.ts'
import type { RoundOutcome } from '../../protocol/documents/background-sync.ts'
import { documentIdInKey, wallClockMs } from '../core/index.ts'
import { withTabLock } from '../core/internals.ts'
import { syncCatalogue } from './catalogue.ts'
import type { CatalogueItem } from './catalogue-items.ts'
import { listCheckDates, SYNC_TIMEOUT_MS, syncListedDocument } from './listed-sync.ts'
import type { OpenDocuments } from './open-documents.ts'
import { listDocumentsWithQueuedFiles } from './queued-files.ts'
import { FOLDERS } from './storage-keys.ts'

/** What the catalogue says about each document, by document id. */
type Items = ReadonlyMap<string, CatalogueItem>

interface RoundOptions {
  /** True to also check a few copies that are not known to be outdated, for others' changes. */
  readonly isRefresh: boolean
}

/** Runs one round, in one tab at a time. Rejects if the edge refuses this client. */
export function syncClosedDocuments(
  documents: OpenDocuments,
  options: RoundOptions,
): Promise<RoundOutcome> {
  // A round may go on after it has lost the lock, which only avoids duplicate work.
  const { host } = documents
  return withTabLock(host, 'sync', host.signal, () => runRound(documents, options))
}

async function runRound(
  documents: OpenDocuments,
  { isRefresh }: RoundOptions,
): Promise<RoundOutcome> {
  const { items, status } = await syncCatalogue(documents, SYNC_TIMEOUT_MS)
  if (status?.error?.code === 'not-allowed') {
    throw status.error
  }

  if (!status?.hasEdgeAnswered) {
    return 'failed'
  }

  const strandedIds = await findStrandedEdits(documents)
  const candidates = await describeCandidates(documents, items, strandedIds)
  const options = { dateMs: wallClockMs(), isRefresh, isDataSaverOn: isDataSaverOn() }
  const { ids, hasBacklog } = planRound(candidates, options)

  const uploadIds = ids.filter((id) => strandedIds.has(id))
  const downloadIds = ids.filter((id) => !strandedIds.has(id))
  const hasUploadedAll = await uploadAll(documents, items, uploadIds)
  const hasDownloadedAll = await downloadAll(documents, items, downloadIds)

  if (!hasUploadedAll || !hasDownloadedAll) {
    return 'failed'
  }

  return hasBacklog ? 'backlog' : 'done'
}

/** Resolves to true if no document has failed. */
async function uploadAll(documents: OpenDocuments, items: Items, ids: string[]): Promise<boolean> {
  let hasSucceeded = true

  for (const id of ids) {
    documents.host.signal.throwIfAborted()
    const result = await syncListedDocument(documents, id, items.get(id))
    hasSucceeded &&= result === 'done'
  }

  return hasSucceeded
}

/** Resolves to true if no document has failed. */
async function downloadAll(
  documents: OpenDocuments,
  items: Items,
  ids: string[],
): Promise<boolean> {
  let hasSucceeded = true

  for (const id of ids) {
    documents.host.signal.throwIfAborted()

    // The user has opened the document since we planned the round, so it syncs by itself.
    if (documents.isOpen(id)) {
      continue
    }

    // If storage has failed, further downloads could not be stored either.
    const result = await syncListedDocument(documents, id, items.get(id))
    if (result === 'storage-failed') {
      return false
    }

    hasSucceeded &&= result === 'done'
  }

  return hasSucceeded
}

/**
 * Resolves to the ids of the documents with stored edits or files that this client is not sending.
 * Even an open document can have some, if another tab made them while this one was frozen.
 */
async function findStrandedEdits(documents: OpenDocuments): Promise<Set<string>> {
  const pending = await documents.host.storage.list(FOLDERS.pending)
  const stranded = pending.filter(([key]) => !documents.isSending(key))

  const idsWithFiles = await listDocumentsWithQueuedFiles(documents.host)
  const idsWithStrandedFiles = idsWithFiles.filter((id) => !documents.isUploadingFiles(id))

  return new Set([...stranded.map(([key]) => documentIdInKey(key)), ...idsWithStrandedFiles])
}

/** Collects what `planRound` needs to know about each document that it may choose. */
async function describeCandidates(
  documents: OpenDocuments,
  items: Items,
  strandedIds: ReadonlySet<string>,
): Promise<ClosedDocument[]> {
  const checkDates = await listCheckDates(documents.host.storage)

  // A document that somebody has shared is never downloaded before the user opens it.
  return [...items]
    .filter(([, item]) => !item.isUnopened)
    .filter(([id]) => strandedIds.has(id) || !documents.isOpen(id))
    .map(([id, { openedAtMs, days: daysOpened, isDeleted }]) => ({
      id,
      openedAtMs,
      days: daysOpened,
      checkedAtMs: checkDates.get(id),
      hasUnsentEdits: strandedIds.has(id),
      isReportedDeleted: isDeleted === true,
    }))
}

function isDataSaverOn(): boolean {
  const { connection } = (globalThis.navigator ?? {}) as { connection?: { saveData?: boolean } }
  return connection?.saveData === true
}
