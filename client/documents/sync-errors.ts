// What the application is told when a document cannot sync: a `SyncProblem`, which is a code in the
// document's status, or a `ConnectionError`, which is an error that has ended the connection.

import { WireError } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type {
  ConnectionError,
  Interruption,
  WriteProblem,
} from '../../protocol/documents/sync-state.ts'
import { SyncFailure } from './sync-failure.ts'

/** Describes how a failed sync task ends its connection. With no `problem`, we just reconnect. */
export function toInterruption(error: unknown): Interruption {
  if (error instanceof SyncFailure) {
    return error.interruption
  }

  if (!(error instanceof WireError)) {
    return { problem: 'internal' }
  }

  return { problem: error.problem === 'unknown-type' ? 'version-mismatch' : 'unverified' }
}

/** The document's list of members, its *roster*, should include the keys that let us read it. */
export function missingKeysRefusal(): ConnectionError {
  const message = "the edge sent the roster without this member's keys"
  const hint = 'They come back when a member who has them opens the document.'
  return { error: new WaypostError('unverified', message, { hint }), isPermanent: false }
}

/**
 * The application's server hands out the key of a room's document. The edge has denied that key,
 * and the server has no newer one.
 */
export function deniedKeyRefusal(): ConnectionError {
  const message = "the edge denies the key that the application's server has for this room"
  const hint = 'After a restore from a backup, this ends when a writer opens the document.'
  return { error: new WaypostError('unverified', message, { hint }), isPermanent: false }
}

/** The user has switched to a new identity, and this device still has the old one. */
export function replacedRefusal(): ConnectionError {
  const error = new WaypostError(
    'identity-conflict',
    'this membership has moved to another identity',
    {
      reason: 'identity-replaced',
      hint: 'Call `replaceIdentity` with the new secret on this device. If the user has not replaced the identity, ask an admin for help.',
    },
  )

  return { error, isPermanent: false }
}

/** Returns the error for a change to the roster that the edge has not stored. */
export function refusedChangeError(problem: WriteProblem | undefined): WaypostError {
  switch (problem) {
    case 'quota':
      return new WaypostError(
        problem,
        'the edge cannot store the change, because a quota is used up',
      )

    case 'too-large':
      return new WaypostError(problem, 'the document is full', {
        hint: 'Raise DOCUMENT_BYTES_MAX at the edge.',
      })

    default:
      return new WaypostError('not-allowed', 'the edge refused the change')
  }
}
