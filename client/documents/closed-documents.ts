// Runs one *round* of the background sync whenever background-sync.ts asks for it. A round uploads
// the unsent edits of closed documents, and keeps this device's copies up to date. `planRound`
// (protocol/documents/background-round.ts) chooses the documents from the *catalogue*, which is the
// user's own list of them.

import * as Y from 'yjs'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { type ClosedDocument, planRound } from '../../protocol/documents/background-round.ts'
import type { RoundOutcome } from '../../protocol/documents/background-sync.ts'
import { judgeFailedSync } from '../../protocol/documents/outcomes.ts'
import { type Storage, wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { type CatalogueContents, type CatalogueItem, syncCatalogue } from './catalogue.ts'
import { sharedAccess, urlAccess } from './document-access.ts'
import { parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import { roomAccess } from './room-document.ts'
import { runSync } from './run-sync.ts'
import { documentIdOf, FOLDERS } from './storage-keys.ts'
import type { SyncedDocument } from './synced-document.ts'

const SYNC_TIMEOUT_MS = 60_000
/** How long a round waits for that of another tab, which the browser may have frozen. */
const LOCK_WAIT_MS = 60_000

/**
 * Runs one round of the background sync. A lock prevents other tabs from doing so at the same time.
 * Rejects if the edge refuses this client.
 */
export function syncClosedDocuments(
  documents: OpenDocuments,
  { isRefresh } = { isRefresh: true },
): Promise<RoundOutcome> {
  return withRoundLock(documents.host.storage, async () => {
    const { items, sync } = await syncCatalogue(documents, SYNC_TIMEOUT_MS)
    if (sync?.error?.code === 'not-allowed') {
      throw sync.error
    }

    if (!sync?.hasEdgeAnswered) {
      return 'failed'
    }

    const { connection } = (globalThis.navigator ?? {}) as { connection?: { saveData?: boolean } }
    const unsentIds = await findUnsent(documents)
    const { ids, hasBacklog } = planRound(await describeClosed(documents, items, unsentIds), {
      dateMs: wallClockMs(),
      isRefresh,
      savesData: connection?.saveData === true,
    })

    let outcome: RoundOutcome = hasBacklog ? 'backlog' : 'done'
    for (const id of ids) {
      documents.host.signal.throwIfAborted()

      // The user has opened the document since we planned the round, so it syncs by itself.
      if (documents.isOpen(id) && !unsentIds.has(id)) {
        continue
      }

      const result = await syncDocument(documents, id, items.get(id)).catch(
        documents.host.report.failure('syncing in the background'),
      )
      if (result !== 'done') {
        outcome = 'failed'
      }

      // If storage has failed, further downloads could not be stored either, so we stop. No upload
      // is skipped by that, because the documents with unsent edits come first in `ids`.
      if (result === 'storage-failed' && !unsentIds.has(id)) {
        break
      }
    }

    return outcome
  })
}

/**
 * Runs a round under a lock that all tabs share. If another tab holds it for too long, we steal it.
 * That is safe, because the lock only avoids duplicate work.
 */
async function withRoundLock(
  storage: Storage,
  round: () => Promise<RoundOutcome>,
): Promise<RoundOutcome> {
  const waiting = new AbortController()
  const timer = setTimeout(() => waiting.abort(), LOCK_WAIT_MS)
  const unlock = await storage
    .lock('sync', { signal: waiting.signal })
    .catch((error) => {
      if (!waiting.signal.aborted) {
        throw error
      }

      return storage.lock('sync', { steal: true })
    })
    .finally(() => clearTimeout(timer))

  return round().finally(unlock)
}

/**
 * Resolves to the ids of the documents with stored edits that this client is not sending. Even an
 * open document can have some, if another tab made them while this one was frozen.
 */
async function findUnsent(documents: OpenDocuments): Promise<Set<string>> {
  const pending = await documents.host.storage.list(FOLDERS.pending)
  const notBeingSent = pending.filter(([key]) => !documents.isSending(key))

  return new Set(notBeingSent.map(([key]) => documentIdOf(key)))
}

/** Collects what `planRound` needs to know about each document that it may choose. */
async function describeClosed(
  documents: OpenDocuments,
  items: CatalogueContents['items'],
  unsentIds: ReadonlySet<string>,
): Promise<ClosedDocument[]> {
  const { storage } = documents.host
  const checkDates = new Map(await storage.list(FOLDERS.checked))

  return [...items]
    .filter(([id, { isUnopened }]) => !isUnopened && (unsentIds.has(id) || !documents.isOpen(id)))
    .map(([id, { openedAtMs, days, isDeleted }]) => {
      const date = checkDates.get(FOLDERS.checked + id)
      return {
        id,
        openedAtMs,
        days,
        checkedAtMs: date && (decodeCbor(date)[0] as number),
        hasUnsentEdits: unsentIds.has(id),
        isReportedDeleted: isDeleted === true,
      }
    })
}

/**
 * Derives the id and keys of a listed document. Resolves to undefined for a room's document if this
 * device has no key for it, and the server refuses to give the user one.
 */
async function listedAccess(
  documents: OpenDocuments,
  documentId: string,
  { seed, room }: Partial<CatalogueItem> = {},
): Promise<DocumentAccess | undefined> {
  const { host } = documents
  const id = parseId(documentId)

  if (room === undefined) {
    return seed ? sharedAccess(host, seed) : urlAccess(host, { id })
  }

  return roomAccess(documents, { name: room }, { id, seed }).catch((error) => {
    if (error.code !== 'not-allowed') {
      throw error
    }

    return undefined
  })
}

/** Syncs one closed document. Any result but `done` means that it should be retried soon. */
async function syncDocument(
  documents: OpenDocuments,
  id: string,
  item?: CatalogueItem,
): Promise<'done' | 'failed' | 'storage-failed'> {
  const access = await listedAccess(documents, id, item)

  // The user may no longer open the document. Rounds choose documents by the date of their last
  // check, so we record one, or every round would choose this document again.
  if (access === undefined) {
    const date = encodeCbor([wallClockMs()], 'date')
    await documents.host.storage.commit(new Map([[FOLDERS.checked + id, date]]))
    return 'done'
  }

  const replica = await documents.load(access, { doc: new Y.Doc(), schema: item?.schema ?? 0 })
  const inspect = async (document?: SyncedDocument) => ({
    isSaved: document?.synced && document.saved === 'edge',
    problem: replica.logSync.confirmedProblem,
  })

  const limits = { timeoutMs: SYNC_TIMEOUT_MS, waitsForDownload: true }
  const { isSaved, problem } = await runSync(documents, access, replica, limits, inspect)

  if (replica.storedCopy.hasFailed) {
    return 'storage-failed'
  }

  if (isSaved) {
    return 'done'
  }

  const outcome = judgeFailedSync({ problem, refusal: replica.logSync.refusal })
  if (outcome === 'retry') {
    return 'failed'
  }

  if (outcome === 'deleted') {
    // The replica is erasing this device's copy. We wait until that is done.
    await documents.waitForErasures()
    return 'done'
  }

  // The edge has refused the document for a lasting reason. As above, we record the check so that
  // the next rounds skip it.
  replica.storedCopy.saveCheckedDate(wallClockMs())
  await replica.storedCopy.commit()
  return replica.storedCopy.hasFailed ? 'storage-failed' : 'done'
}
