// Merges a document's *pending* updates, which are the Yjs updates that this device has not seen in
// the edge's log yet. stored-copy.ts stores them. A merge is used only if it provably contains all
// of its parts.

import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { BLOB_BYTES_MAX } from '../../protocol/documents/limits.ts'
import type { WaitingEdit } from '../../protocol/documents/waiting-edit.ts'
import { Coverage } from './coverage.ts'
import { mergeInHalves } from './updates.ts'

export interface PendingUpdate extends WaitingEdit {
  /** The ids of the Yjs edits that the update contains. */
  readonly coverage: Coverage
  /** False for an edit that another client has sent us, and is responsible for. */
  readonly isOwn: boolean
}

/**
 * Merges as many of the updates as fit into one entry of the log, oldest first. `unloggedContent`
 * is Yjs's own encoding of what the Y.Doc has beyond the log. It is returned instead if it contains
 * those updates and is smaller.
 */
export function mergeOldest(
  pending: Iterable<PendingUpdate>,
  unloggedContent?: Uint8Array,
): Uint8Array | undefined {
  const batch = selectBatch(pending)
  const merged = mergeBatch(batch)
  const containsBatch = unloggedContent !== undefined && containsAll(unloggedContent, batch)

  if (containsBatch && (merged === undefined || unloggedContent.length < merged.length)) {
    return unloggedContent
  }

  // If the merge has failed, we append the oldest update alone.
  return merged ?? batch[0]?.update
}

/** Returns the updates that fit into one entry of the log, and always at least the first. */
function selectBatch(all: Iterable<PendingUpdate>): PendingUpdate[] {
  const batch: PendingUpdate[] = []
  let bytes = 0

  for (const pending of all) {
    bytes += pending.update.length
    if (batch.length === 0 || bytes < BLOB_BYTES_MAX / 2) {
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
