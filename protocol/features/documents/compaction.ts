// Decides when a document's log is compacted, and which replaced logs the edge keeps as backups.
//
// Any writer can replace the log with a checkpoint. The edge cannot read it, and so cannot tell
// whether it has left out or damaged content. Even an admin's checkpoint may contain damage that
// the admin has not noticed yet.
//
// The edge therefore keeps two replaced logs as backups. The rules for replacing those ignore who
// signs checkpoints, and how many there are. They depend only on the edge's clock and on the visits
// of admins, neither of which a writer controls.
//
// Invariant: if a shared document is damaged, the edge keeps a log that began before the damage. An
// admin has RESTORE_WINDOW_MS to restore it, counted from when an admin first reads the damage.

import { DAY_MS, KIB } from '../../core/base/units.ts'

/**
 * How long an admin has to notice damage. It is also the shortest interval at which backups are
 * replaced, so a longer window would make them older.
 */
export const RESTORE_WINDOW_MS = 7 * DAY_MS

/**
 * The entries after a checkpoint may take this many bytes, plus a share of the checkpoint's size.
 * This limits each log, but does not tie the edge's storage to the present content, because the two
 * backups hold earlier states. Real editing traces have peaked about a tenth above four times the
 * content plus 256 kB.
 */
const TAIL_BASE_BYTES = 64 * KIB
const TAIL_SHARE = 1 / 4

/** The tail is the entries after the checkpoint. */
export interface LogSize {
  readonly checkpointBytes: number
  readonly tailBytes: number
  readonly tailEntries: number
}

export function isCheckpointDue(size: LogSize, entriesMax: number): boolean {
  const tailBytesMax = TAIL_BASE_BYTES + size.checkpointBytes * TAIL_SHARE
  return size.tailEntries >= entriesMax || size.tailBytes >= tailBytesMax
}

const BACKUPS_MAX = 2

export interface Backups<Log> {
  /** At most two logs, the older one first. */
  readonly logs: readonly Log[]
  /** When an admin first read the document after the second log was kept. */
  readonly visitedAtMs?: number
}

/**
 * Records that an admin has read the document. The first such visit after both backups exist starts
 * the restore window. Any other visit changes nothing, and returns the same object.
 */
export function afterAdminVisit<Log>(backups: Backups<Log>, nowMs: number): Backups<Log> {
  const startsWindow = backups.logs.length === BACKUPS_MAX && backups.visitedAtMs === undefined
  return startsWindow ? { ...backups, visitedAtMs: nowMs } : backups
}

/** Returns the backups to keep once a checkpoint has replaced a log. */
export function afterCheckpoint<Log>(
  backups: Backups<Log>,
  replaced: Log,
  nowMs: number,
): Backups<Log> {
  const { logs, visitedAtMs } = backups
  if (logs.length < BACKUPS_MAX) {
    return { logs: [...logs, replaced] }
  }

  // Both backups stay until an admin has had a whole window to notice damage. A writer therefore
  // cannot push the last good log out by making more checkpoints.
  const hasWindowEnded = visitedAtMs !== undefined && nowMs >= visitedAtMs + RESTORE_WINDOW_MS
  return hasWindowEnded ? { logs: [...logs.slice(1), replaced] } : backups
}
