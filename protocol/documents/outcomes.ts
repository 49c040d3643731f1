// Decides whether to try again when work on a document that the application has not opened fails.
// There are two kinds of such work:
//
// - A background sync (client/documents/closed-documents.ts).
// - A *move*. When a user's identity is replaced, as after a theft, each of the user's documents
//   must make the new identity a member instead of the old one (client/documents/replacement.ts).
//   The old identity still knows the document's keys, so they must then be *rotated* (replaced).

import type { ConnectionError, SyncProblem } from './sync-state.ts'

/** What keeps the document from syncing, if anything. */
export interface SyncObstacle {
  /** The kind of failure, such as `quota` or `removed`. */
  readonly problem: SyncProblem | undefined
  /** The error that ended the last connection, if any. It adds details to `problem`. */
  readonly refusal: ConnectionError | undefined
}

/** Judges a background sync that has ended with unsaved edits or an incomplete copy. */
export function judgeFailedSync({
  problem,
  refusal,
}: SyncObstacle): 'retry' | 'deleted' | 'give-up' {
  const isCauseUnknown = problem === undefined
  const isRefusedForNow = refusal !== undefined && !refusal.isPermanent
  if (isCauseUnknown || isRefusedForNow || problem === 'quota') {
    return 'retry'
  }

  return problem === 'deleted' ? 'deleted' : 'give-up'
}

/** If a document's sync ends with one of these, it will not accept the move later either. */
const FINAL_PROBLEMS: readonly (SyncProblem | undefined)[] = [
  'removed',
  'deleted',
  'refused',
  'unverified',
  'too-large',
  'internal',
]

export interface MoveProgress extends SyncObstacle {
  /** True once the new identity is a member, and none of the former ones still is. */
  readonly hasMoved: boolean
  /** True while a former identity knows the document's current keys. */
  readonly needsNewKeys: boolean
  readonly isDeleted: boolean
  /** True if this client is going to rotate those keys. */
  readonly willRotate: boolean
}

export type MoveStatus =
  /** The move is complete, and there are no keys to rotate now. */
  | 'moved'
  /** The document has moved, but keeps keys that the old identity knows. */
  | 'unrotated'
  /** The document can never move, for example because the user has been removed. */
  | 'lost'
  /** The edge has banned our identity. That says nothing about the document, so it is not lost. */
  | 'banned'
  /** A quota of the edge is used up. */
  | 'quota'
  /** The move is still in progress. */
  | 'waiting'

export function judgeMove(progress: MoveProgress): MoveStatus {
  const { hasMoved, needsNewKeys, isDeleted, willRotate, problem, refusal } = progress

  // A deleted document needs no rotation now, because it gets new keys if it is ever undeleted.
  const needsRotation = needsNewKeys && !isDeleted
  if (hasMoved && !needsRotation) {
    return 'moved'
  }

  if (hasMoved && !willRotate) {
    return 'unrotated'
  }

  if (refusal?.isBan) {
    return 'banned'
  }

  if (problem === 'quota') {
    return 'quota'
  }

  return FINAL_PROBLEMS.includes(problem) ? 'lost' : 'waiting'
}
