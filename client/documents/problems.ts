// The reasons why a document cannot sync or save, and the errors that report them to the
// application.

import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'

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
    message: 'the edge cannot store the edits, because a quota is used up',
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

/** The problems that mean that the edge does not let this client read the document. */
export const ACCESS_PROBLEMS: readonly (DocumentProblem | undefined)[] = [
  'removed',
  'deleted',
  'refused',
]

export function problemError(problem: keyof typeof PROBLEMS, cause?: Error): WaypostError {
  const { message, hint }: Description = PROBLEMS[problem]
  return new WaypostError(problem, message, { ...(hint && { hint }), ...(cause && { cause }) })
}

/**
 * Reports an error that no caller can catch. Unlike a throw, this does not crash a Node process.
 * That matters because a malicious edit can make an observer throw.
 */
export function reportUncaught(error: unknown): void {
  // biome-ignore lint/suspicious/noConsole: Node has no reportError
  ;(globalThis.reportError ?? console.error)(error)
}

/** A sign-out has a `reason` only if it was forced on the user, as when a device is removed. */
export function isVoluntarySignOut(error: WaypostError | undefined): boolean {
  return error?.code === 'signed-out' && error.reason === undefined
}

export function unsavedEditsError(cause: unknown): WaypostError {
  const reason = cause instanceof Error ? cause.message : 'the edge did not confirm them in time'
  return new WaypostError('unsent-work', `a document was closed with unsaved edits: ${reason}`, {
    cause,
    hint: 'Its `doc` still has them. Before closing, wait for `sync()` or call `discardUnsent()`.',
  })
}

/** The error for an edit after the document has closed. `cause` is why, if it closed by itself. */
export function lostEditError(cause: WaypostError | undefined): WaypostError {
  const problem = 'an edit was not saved, because its document is closed'
  return new WaypostError('closed', problem, { cause })
}
