// Works out why an open document cannot sync or save. A *replica* connects the document's Y.Doc to
// this device's storage (`storedCopy`) and to the edge (`logSync`), and each of those can fail.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type DocumentProblem, problemError } from './problems.ts'
import type { Replica } from './replica.ts'

/** Returns the most serious problem, if there are several. */
export function findProblem(replica: Replica): DocumentProblem | undefined {
  const { logSync, storedCopy } = replica
  const storageProblem = storedCopy.hasFailed ? 'storage-failed' : undefined

  return (
    findPermanentProblem(replica) ?? storageProblem ?? logSync.problem ?? findReaderProblem(replica)
  )
}

/**
 * Returns the error that keeps the document from syncing. A failure of the device's storage does
 * not count, because edits can still reach the edge then.
 */
export function findSyncError(replica: Replica): WaypostError | undefined {
  const { logSync } = replica

  // `logSync.problem` may rest on stored data, such as a role that has changed since. That must not
  // fail a call, so we use only what a connection to the edge has confirmed.
  const problem =
    findPermanentProblem(replica) ?? logSync.confirmedProblem ?? findReaderProblem(replica)
  if (problem === undefined) {
    return undefined
  }

  const refusalError = logSync.refusal?.error
  if (problem === 'refused') {
    return refusalError ?? new WaypostError('not-allowed', 'the edge refused this client')
  }

  // If the edge has refused the connection because of this problem, that error has the details.
  return refusalError?.code === problem ? refusalError : problemError(problem)
}

/**
 * True from when the user is removed from a document, or refused by its room, until it syncs again,
 * even in a later page load. Our list of members cannot tell us that: the edge sends a removed
 * member no newer list, and that of a room's document has only keys that many users share.
 */
export function isShutOut({ room, logSync, storedCopy }: Replica): boolean {
  if (logSync.isSynced) {
    return false
  }

  const { error, isPermanent, isBan } = logSync.refusal ?? {}
  const isRefusedNow = error?.code === 'not-allowed' && isPermanent && !isBan
  const isRefusedByRoom = room !== undefined && isRefusedNow
  return isRefusedByRoom || storedCopy.hasLostRole
}

/** Returns a problem that reconnecting cannot solve. */
function findPermanentProblem({
  logSync,
  isDamaged,
  isDiscarded,
}: Replica): DocumentProblem | undefined {
  if (logSync.problem === 'deleted') {
    return 'deleted'
  }

  if (isDiscarded) {
    return 'discarded'
  }

  return isDamaged ? 'damaged' : undefined
}

/** Returns `read-only` if the user may only read, but the application has edited the Y.Doc. */
function findReaderProblem({ membership, hasDiverged }: Replica): DocumentProblem | undefined {
  return hasDiverged && membership.isReader ? 'read-only' : undefined
}
