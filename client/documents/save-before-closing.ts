// Gives a closing document a last chance to save its edits. The more there is to lose, the longer
// it waits. A *replica* connects the document's Y.Doc to this device's storage and to the edge.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { CallOptions } from '../core/index.ts'
import { REAL_TIME } from '../core/internals.ts'
import type { DocumentStatus } from './document-status.ts'
import type { Replica } from './replica.ts'

/** How long we wait for the edge to store edits that are safe on this device. */
const SHORT_WAIT_MS = 1_000
/** How much longer we wait for edits that exist only in memory, or for a snapshot's upload. */
const LONG_WAIT_MS = 9_000

export interface ClosingDocument extends DocumentStatus {
  /** Runs the work, and rejects after the timeout, or as soon as the document cannot sync. */
  whileSyncable(options: CallOptions, work: (signal: AbortSignal) => Promise<void>): Promise<void>
}

/** Never rejects. Edits that are still unsaved wait on the device, or appear in `lossError`. */
export async function saveBeforeClosing(
  document: ClosingDocument,
  replica: Replica,
): Promise<void> {
  const { logSync, storedCopy } = replica

  // We wait for the edge only if it is connected, or if the user has the document open and no
  // attempt to connect has failed.
  const isStillConnecting = document.wasOpenedByApplication && logSync.connectionError === undefined
  const mayBeReachable = logSync.isSynced || isStillConnecting
  await Promise.all([
    mayBeReachable ? trySending(document, replica, SHORT_WAIT_MS) : undefined,
    withDeadline(storedCopy.commit(), SHORT_WAIT_MS, () => {}),
  ])

  // A client that was closed by an error, such as a sign-out, has lost its access to the edge.
  if (document.clientError !== undefined) {
    return
  }

  const deadlineMs = REAL_TIME.nowMs() + LONG_WAIT_MS

  // If closing cancelled the upload of a snapshot, a document whose writers only open it briefly
  // would never be compacted.
  if (logSync.checkpointUpload !== undefined) {
    await withDeadline(logSync.checkpointUpload, LONG_WAIT_MS, () => {})
  }

  if (document.hasEditsAtRisk) {
    await trySending(document, replica, Math.max(1, deadlineMs - REAL_TIME.nowMs()))
  }
}

/** Tries to send what the edge lacks, including the edits that the user makes in the meantime. */
async function trySending(document: ClosingDocument, replica: Replica, timeoutMs: number) {
  const { logSync, storedCopy } = replica
  if (storedCopy.pending.size === 0 && !logSync.isChangingRoster) {
    return
  }

  const sendAll = async (signal: AbortSignal) => {
    do {
      await logSync.sync(signal)
    } while (replica.hasUnsentEdits)
  }

  // The document's status keeps the reason of a failure, and `lossError` reports it if it matters.
  await document.whileSyncable({ timeoutMs }, sendAll).catch(() => {})
}
