// Syncs a document that the application does not have open, for the list of documents and for the
// background sync. A *replica* connects a Y.Doc to this device's storage, to the edge and to peers.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { DocumentAccess } from './access-types.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import type { SyncedDocument } from './synced-document.ts'

export interface SyncLimits {
  readonly timeoutMs: number
  /**
   * Renews the timeout for as long as content keeps arriving. Otherwise the next attempt would have
   * to download a large snapshot from its beginning again.
   */
  readonly waitsForDownload?: boolean
}

/**
 * Keeps a replica connected until it is fully synced, cannot sync, or the time is up. It then calls
 * `inspect`, which can read the outcome from the document's status, and closes the document along
 * with its replica.
 *
 * If connecting fails, `documents.connect` closes the replica itself, and `inspect` gets nothing.
 */
export async function runSync<Result>(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  limits: SyncLimits,
  inspect: (document?: SyncedDocument) => Promise<Result>,
): Promise<Result> {
  let document: SyncedDocument | undefined

  try {
    document = await documents.connect(access, replica, { timeoutMs: limits.timeoutMs })
    await waitUntilDone(document, replica, limits)
  } catch (error) {
    // The next background sync tries again.
    documents.host.report.failure('syncing in the background')(error)
  }

  return inspect(document).finally(() => document?.close())
}

/** Rejects after the timeout, unless `waitsForDownload` or the upload of a file renews it. */
async function waitUntilDone(
  document: SyncedDocument,
  { logSync }: Replica,
  { timeoutMs, waitsForDownload = false }: SyncLimits,
): Promise<void> {
  for (;;) {
    const progressBefore = logSync.progress

    try {
      return await document.until('sync', () => isDone(document), { timeoutMs })
    } catch (error) {
      const isTimeout = error instanceof WaypostError && error.code === 'timeout'
      const isDownloading = !document.synced && logSync.progress > progressBefore
      const isProgressing = (waitsForDownload && isDownloading) || document.files.isUploading
      if (!isTimeout || !isProgressing) {
        throw error
      }
    }
  }
}

function isDone(document: SyncedDocument): boolean {
  const hasDownloadedAll = document.synced
  const cannotSync = document.syncError !== undefined

  return cannotSync || (hasDownloadedAll && document.hasNothingToUpload)
}
