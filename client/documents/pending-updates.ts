// Merges a document's *pending* updates, which are the Yjs updates that this device has not seen in
// the edge's log yet. stored-copy.ts stores them. A merge is used only if it provably contains all
// of its parts.

import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { BLOB_BYTES_MAX } from '../../protocol/documents/limits.ts'
import type { WaitingEdit } from '../../protocol/documents/waiting-edit.ts'
import { Coverage } from './coverage.ts'
import { mergeInHalves } from './updates.ts'

/** A batch becomes one entry of the log. It stays well below the size limit of an entry. */
const BATCH_BYTES_MAX = BLOB_BYTES_MAX / 2

export interface PendingUpdate extends WaitingEdit {
  /** The ids of the Yjs edits that the update contains. */
  readonly coverage: Coverage
  /** False for an edit that another client has sent us, and is responsible for. */
  readonly isOwn: boolean
}

/**
 * Returns one update that contains a batch of the oldest updates. It returns undefined only if
 * there are no updates.
 *
 * The caller may offer an alternative to merging. `unloggedContent` is everything that the Y.Doc
 * has beyond the log, encoded as one compact update. We use it if it is smaller than the merge.
 */
export function mergeOldest(
  updates: Iterable<PendingUpdate>,
  unloggedContent?: Uint8Array,
): Uint8Array | undefined {
  const batch = selectBatch(updates)
  const merged = mergeBatch(batch)

  if (unloggedContent !== undefined && containsAll(unloggedContent, batch)) {
    const isBetterThanMerge = merged === undefined || unloggedContent.length < merged.length
    if (isBetterThanMerge) {
      return unloggedContent
    }
  }

  // If the merge has failed, we return the oldest update alone.
  return merged ?? batch[0]?.update
}

/** Returns the oldest updates that fit into a batch, and always at least the first. */
function selectBatch(updates: Iterable<PendingUpdate>): PendingUpdate[] {
  const batch: PendingUpdate[] = []
  let bytes = 0

  for (const pending of updates) {
    bytes += pending.update.length
    if (batch.length === 0 || bytes < BATCH_BYTES_MAX) {
      batch.push(pending)
    }
  }

  return batch
}

function containsAll(update: Uint8Array, batch: readonly PendingUpdate[]): boolean {
  const coverage = Coverage.fromUpdate(update)
  return batch.every((pending) => coverage?.contains(pending.coverage))
}

/**
 * Merges pending updates. Returns undefined if the merge loses content, which a malicious writer's
 * update can cause.
 */
export function mergeBatch(batch: readonly PendingUpdate[]): Uint8Array | undefined {
  const update = unlessThrown(() => mergeInHalves(batch.map((pending) => pending.update)))
  return update && containsAll(update, batch) ? update : undefined
}
