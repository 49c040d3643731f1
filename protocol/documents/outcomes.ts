// Decides when work that a client does on a closed document is over, and whether a failure is worth
// another attempt. That work is either a sync in the background
// (client/documents/closed-documents.ts), or a *move* of the membership to the user's new identity
// (client/documents/replacement.ts).

import type { Refusal, SyncProblem } from './sync-state.ts'

/** What keeps the document from syncing, if anything. */
export interface SyncObstacle {
  readonly problem: SyncProblem | undefined
  readonly refusal: Refusal | undefined
}

/**
 * Judges a background sync that has ended with unsaved edits or an incomplete copy. After
 * `refused`, the document counts as checked, or every later round would choose it again.
 */
export function judgeFailedSync({
  problem,
  refusal,
}: SyncObstacle): 'retry' | 'deleted' | 'refused' {
  const hasNoAnswer = problem === undefined
  const isTemporary = problem === 'quota' || refusal?.isPermanent === false
  if (hasNoAnswer || isTemporary) {
    return 'retry'
  }

  return problem === 'deleted' ? 'deleted' : 'refused'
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
  /** True if this client is going to replace those keys. */
  readonly willRotate: boolean
}

export type MoveStatus =
  | 'moved'
  /** The document has moved, but keeps keys that the old identity knows. */
  | 'unrotated'
  /** The document can never move, for example because the user has been removed. */
  | 'lost'
  /** A thief can get the old identity banned, which is no reason to give the document up. */
  | 'banned'
  | 'quota'
  | 'waiting'

export function judgeMove(progress: MoveProgress): MoveStatus {
  const { hasMoved, needsNewKeys, isDeleted, willRotate, problem, refusal } = progress

  // A deleted document gets new keys when it is undeleted.
  if (hasMoved && (!needsNewKeys || isDeleted)) {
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
