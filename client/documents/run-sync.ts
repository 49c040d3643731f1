// Syncs a document that the application does not have open, for the list of documents and for the
// background sync. A *replica* connects a Y.Doc to this device's storage, to the edge and to peers.

import type { DocumentAccess } from './access-types.ts'
import type { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import type { SyncedDocument } from './synced-document.ts'

/**
 * Keeps a replica connected until it is fully synced or cannot sync. Calls `finish`, and then
 * closes the replica. With `finishesDownload`, the timeout is renewed while content keeps arriving,
 * since the next attempt would have to download the checkpoint from its beginning.
 */
export async function runSync<Result>(
  documents: OpenDocuments,
  access: DocumentAccess,
  replica: Replica,
  { timeoutMs, finishesDownload = false }: { timeoutMs: number; finishesDownload?: boolean },
  finish: (document?: SyncedDocument) => Promise<Result>,
): Promise<Result> {
  let document: SyncedDocument | undefined
  try {
    const opened = await documents.connect(access, replica, { timeoutMs })
    document = opened

    const isDone = () =>
      opened.syncError !== undefined || (opened.synced && opened.saved === 'edge')

    do {
      // With `finishesDownload`, a timeout just starts another wait, as long as more of the
      // document has arrived during this one.
      const { progress } = replica.log
      await opened.until('sync', isDone, { timeoutMs }).catch((error) => {
        const isDownloading = !opened.synced && replica.log.progress > progress
        if (!finishesDownload || !isDownloading) {
          throw error
        }
      })
    } while (!isDone())
  } catch (error) {
    // The next background sync tries again.
    documents.host.report.failure('syncing in the background')(error)
  }

  return finish(document).finally(() => document?.close())
}
