// Syncs a document that the application does not have open, for the list of documents and for the
// background sync. A *replica* connects a Y.Doc to this device's storage, to the edge and to peers.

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
 * Keeps a replica connected until it is fully synced or cannot sync. Then calls `finish`, which
 * gets no document if the replica could not be connected, and closes the replica.
 */
export async function runSync<Result>(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  limits: SyncLimits,
  finish: (document?: SyncedDocument) => Promise<Result>,
): Promise<Result> {
  let document: SyncedDocument | undefined

  try {
    document = await documents.connect(access, replica, { timeoutMs: limits.timeoutMs })
    await waitUntilDone(document, replica, limits)
  } catch (error) {
    // The next background sync tries again.
    documents.host.report.failure('syncing in the background')(error)
  }

  return finish(document).finally(() => document?.close())
}

async function waitUntilDone(
  document: SyncedDocument,
  { log }: Replica,
  { timeoutMs, waitsForDownload = false }: SyncLimits,
): Promise<void> {
  const isDone = () =>
    document.syncError !== undefined || (document.synced && document.saved === 'edge')

  do {
    const progressBefore = log.progress

    try {
      await document.until('sync', isDone, { timeoutMs })
    } catch (error) {
      const isDownloading = !document.synced && log.progress > progressBefore
      const keepsWaiting = waitsForDownload && isDownloading
      if (!keepsWaiting) {
        throw error
      }
    }
  } while (!isDone())
}
