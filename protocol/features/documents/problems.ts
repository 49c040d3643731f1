// The reasons why a document cannot sync or save, and the errors that report them to the
// application.

import { type ErrorCode, hasErrorCode, WaypostError } from '../../core/base/errors.ts'
import { WireError } from '../../core/base/formats/bytes.ts'
import type { RequestResult } from './frames.ts'

interface Description {
  readonly message: string
  readonly hint?: string
}

const PROBLEMS = {
  'too-large': {
    message: 'the document is full, or an edit is too large',
    hint: 'Raise DOCUMENT_BYTES_MAX at the edge.',
  },
  quota: {
    message: 'the edge cannot store the change, because a quota is used up',
  },
  'version-mismatch': {
    message: 'a newer version of the application has edited the document',
    hint: 'Reload the application.',
  },
  removed: {
    message: 'this user is no longer a member of the document',
    hint: 'Ask an admin for a new invitation.',
  },
  deleted: {
    message: 'an admin has deleted the document',
    hint: 'An admin can undo that for a week, with `undeleteDocument()` or `backend.restoreDocument()`. After that, a room starts a new document.',
  },
  discarded: {
    message: 'this copy of the document contains discarded edits',
    hint: 'Open the document again, with a new Y.Doc if you pass your own.',
  },
  'storage-failed': {
    message: 'the edits could not be saved on this device',
    hint: 'Free some disk space.',
  },
  'read-only': {
    message: 'this user may not edit the document',
    hint: 'Disable the editor while `role` is `read`. `discardUnsent()` drops the edits.',
  },
  unverified: {
    message: 'the edge sent a forged entry or a different history',
    hint: 'Report this to the operator of the edge.',
  },
  damaged: {
    message: 'an edit has damaged the open copy of the document',
    hint: 'Open the document again.',
  },
  internal: {
    message: 'syncing failed because of a bug',
    hint: 'Please report the error in the console.',
  },
} satisfies Partial<Record<ErrorCode, Description>>

/** After `refused`, the application gets the error of the edge or of `token()`. */
export type DocumentProblem = keyof typeof PROBLEMS | 'refused'

export function problemError(problem: keyof typeof PROBLEMS, cause?: Error): WaypostError {
  const { message, hint }: Description = PROBLEMS[problem]
  return new WaypostError(problem, message, { ...(hint && { hint }), ...(cause && { cause }) })
}

/** Why the edge has refused an entry. */
export type WriteProblem = 'too-large' | 'quota' | 'read-only'

/** Any other answer of the edge means that the entry is stored, or that a retry may succeed. */
export function toWriteProblem(result: RequestResult | undefined): WriteProblem | undefined {
  if (result === 'not-allowed') {
    return 'read-only'
  }

  return result === 'too-large' || result === 'quota' ? result : undefined
}

/** Returns the error for a change to the ACL that the edge has not stored. */
export function refusedChangeError(result: RequestResult | undefined): WaypostError {
  return result === 'too-large' || result === 'quota'
    ? problemError(result)
    : new WaypostError('not-allowed', 'the edge refused the change')
}

/** An error that has ended the connection, and that the application is told about. */
export interface Refusal {
  readonly error: WaypostError

  /** False if a later socket may be accepted, for instance because the document is crowded now. */
  readonly isPermanent: boolean

  /** True if the edge has banned this peer, which says nothing about the document. */
  readonly isBan?: boolean
}

/** Thrown by any step of syncing to end its connection to the edge. */
export class SyncFailure extends Error {
  /** Undefined if nothing is wrong, and the client merely has to start over. */
  readonly problem: DocumentProblem | undefined

  readonly refusal: Refusal | undefined

  /** Replaces the usual pause before the next connection. */
  readonly waitMs: number | undefined

  constructor(problem?: DocumentProblem, refusal?: Refusal, waitMs?: number) {
    super(problem ?? 'the connection to the edge has ended')
    this.problem = problem
    this.refusal = refusal
    this.waitMs = waitMs
  }

  static from(error: unknown): SyncFailure {
    if (error instanceof SyncFailure) {
      return error
    }

    if (error instanceof WireError) {
      return new SyncFailure(error.problem === 'unknown-type' ? 'version-mismatch' : 'unverified')
    }

    // A part of the client could not be downloaded, which is an outage like any other.
    const isOutage = hasErrorCode(error, 'edge-unreachable')
    return new SyncFailure(isOutage ? undefined : 'internal')
  }
}
