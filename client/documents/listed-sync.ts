// Syncs one document from the user's list in the background, for closed-documents.ts.
//
// The background sync chooses documents by their *check date*, the time when the edge last answered
// this device about them. A successful sync records it by itself. We record it for a document that
// the edge refuses for good, or the background sync would choose that document every time.

import * as Y from 'yjs'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { judgeFailedSync } from '../../protocol/documents/outcomes.ts'
import { documentIdInKey, type FeatureHost, type Storage, wallClockMs } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import type { CatalogueItem, DocumentOrigin } from './catalogue-items.ts'
import { deriveMemberAccess } from './document-access.ts'
import { parseId } from './document-url.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import { NO_SCHEMA } from './replica-options.ts'
import { findRoomAccess } from './room-document.ts'
import { runSync } from './run-sync.ts'
import { FOLDERS } from './storage-keys.ts'
import type { SyncedDocument } from './synced-document.ts'

export const SYNC_TIMEOUT_MS = 60_000

/** Any result but `done` means that the document should be retried soon. */
type SyncResult = 'done' | 'failed' | 'storage-failed'

/** Never rejects. `item` is the document's entry in the user's list. */
export async function syncListedDocument(
  documents: OpenDocuments,
  id: string,
  item: Partial<CatalogueItem> = {},
): Promise<SyncResult> {
  try {
    const access = await deriveAccess(documents, id, item)
    if (access === undefined) {
      return await giveUp(documents.host, id)
    }

    return await syncOnce(documents, access, item.schema ?? NO_SCHEMA)
  } catch (error) {
    documents.host.report.failure('syncing in the background')(error)
    return 'failed'
  }
}

/** Resolves to undefined for a room's document to which the user can no longer get a key. */
async function deriveAccess(
  documents: OpenDocuments,
  documentId: string,
  { seed: passwordSeed, room }: DocumentOrigin,
): Promise<DocumentAccess | undefined> {
  const id = parseId(documentId)

  if (room === undefined) {
    return deriveMemberAccess(documents.host, { id })
  }

  try {
    // The room may have another document by now.
    const access = await findRoomAccess(documents, { name: room }, passwordSeed)
    return equalBytes(access.id, id) ? access : undefined
  } catch (error) {
    const { code } = error as WaypostError
    if (code === 'not-allowed' || code === 'deleted') {
      return undefined
    }

    throw error
  }
}

async function syncOnce(
  documents: OpenDocuments,
  access: DocumentAccess,
  schema: number,
): Promise<SyncResult> {
  // The replica holds this device's copy of the document, and syncs it with the edge.
  const replica = await documents.load(access, { doc: new Y.Doc(), schema })

  const limits = { timeoutMs: SYNC_TIMEOUT_MS, waitsForDownload: true }
  const verdict = await runSync(documents, access, replica, limits, (document) =>
    judgeSync(replica, document),
  )

  if (replica.storedCopy.hasFailed) {
    return 'storage-failed'
  }

  switch (verdict) {
    case 'synced':
      return 'done'
    case 'retry':
      return 'failed'
    case 'deleted':
      // Learning of the deletion has started the erasure of this device's copy.
      await documents.erasures.finished()
      return 'done'
    case 'give-up':
      return giveUp(documents.host, replica.id)
  }
}

/** `runSync` calls this before it closes the replica, with no document if connecting failed. */
async function judgeSync(replica: Replica, document: SyncedDocument | undefined) {
  // A file that the edge has refused stays in its queue, so the next regular round tries it again.
  if (document?.synced && document.hasNothingToUpload) {
    return 'synced' as const
  }

  const { confirmedProblem, refusal } = replica.logSync
  return judgeFailedSync({ problem: confirmedProblem, refusal })
}

/** Resolves to the check dates by document id. Each is stored as one number of milliseconds. */
export async function listCheckDates(storage: Storage): Promise<Map<string, number>> {
  const entries = await storage.list(FOLDERS.checked)
  return new Map(
    entries.map(([key, bytes]) => [documentIdInKey(key), decodeCbor(bytes)[0] as number]),
  )
}

/** Records the check date of a document that cannot be synced, so that others get their turn. */
async function giveUp({ storage, report }: FeatureHost, id: string): Promise<SyncResult> {
  try {
    await storage.commit(new Map([[FOLDERS.checked + id, encodeCbor([wallClockMs()], 'date')]]))
    return 'done'
  } catch (error) {
    report.failure('syncing in the background')(error)
    return 'storage-failed'
  }
}
