// Works out why an open document cannot sync or save, for synced-document.ts. A *replica* connects
// the document's Y.Doc to this device's storage and to the edge, and each of those can fail.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type DocumentProblem, problemError } from './problems.ts'
import type { Replica } from './replica.ts'

/** Returns the most serious problem, if there are several. */
export function findProblem(replica: Replica): DocumentProblem | undefined {
  const { log, device } = replica
  const storageProblem = device.hasFailed ? 'storage-failed' : undefined

  return findContentProblem(replica) ?? storageProblem ?? log.problem ?? findReaderProblem(replica)
}

/**
 * Returns the error that keeps the document from syncing. A failure of the device's storage does
 * not count, because edits can still reach the edge then.
 */
export function findSyncError(replica: Replica): WaypostError | undefined {
  const { log } = replica

  // While we are not synced, `confirmedProblem` leaves out what stored data merely suggests.
  const problem = findContentProblem(replica) ?? log.confirmedProblem ?? findReaderProblem(replica)
  if (problem === undefined) {
    return undefined
  }

  // If the error that ended the connection describes this problem, we pass it on as it is.
  const connectionError = log.refusal?.error
  if (problem === 'refused' || problem === connectionError?.code) {
    return connectionError ?? new WaypostError('not-allowed', 'the edge refused this client')
  }

  return problemError(problem)
}

/** Returns a problem of the Y.Doc itself, which reconnecting cannot solve. */
function findContentProblem({ log, isDamaged, isDiscarded }: Replica): DocumentProblem | undefined {
  if (log.problem === 'deleted') {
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
